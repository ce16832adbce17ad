import { Button, Group } from "@mantine/core";
import { useUrlState } from "../lib/location";

export const PAGE_SIZE = 50;

/** The server's token for the page that is shown; empty for the first. */
export const usePageToken = () => useUrlState()[0].from ?? "";

/** For each token that was followed, the token of the page before. The server pages only forward. */
const earlier = new Map<string, string>();

/** A second list on a page keeps its token in another `param`, and leaves the page where it is scrolled to. */
export function Pager({ next, param = "from" }: { next?: string; param?: string }) {
  const [{ [param]: token = "" }, update] = useUrlState();
  function show(from?: string) {
    update({ [param]: from }, "push");
    if (param === "from") scrollTo(0, 0);
  }
  const forward = () => {
    if (next && next !== token) earlier.set(next, token);
    show(next);
  };
  return (
    !!(next || token) && (
      <Group justify="end" gap="xs">
        <Button variant="default" disabled={!token} onClick={() => show(earlier.get(token))}>
          {token && !earlier.has(token) ? "First" : "Previous"}
        </Button>
        <Button variant="default" disabled={!next} onClick={forward}>
          Next
        </Button>
      </Group>
    )
  );
}
