import { dateTime, relative } from "../lib/format";
import { useNow } from "./Elapsed";

const REFRESH_MS = 15_000;

/** A time in a table: relative when it is near, with the exact time on hover. */
export function When({ at }: { at?: string | null }) {
  const now = useNow(true, REFRESH_MS);
  return (
    at && (
      <time dateTime={at} title={dateTime(at)}>
        {relative(Date.parse(at), now)}
      </time>
    )
  );
}
