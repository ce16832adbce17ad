import { NativeSelect } from "@mantine/core";
import type { Params } from "../api/http";
import { useUrlState } from "../lib/location";
import { PHASES, phaseLabel } from "../lib/phases";
import { SearchBox } from "../ui/SearchBox";

const STATUSES = [
  { value: "", label: "Any status" },
  ...PHASES.map((value) => ({ value, label: phaseLabel(value === "paused" ? "needs-a-signal" : value) })),
];
export const PERIODS = [
  { value: "", label: "Any time" },
  { value: "1", label: "Last hour" },
  { value: "24", label: "Last 24 hours" },
  { value: "168", label: "Last 7 days" },
  { value: "720", label: "Last 30 days" },
];

export function RunFilters() {
  const [{ q, show = "", hours = "" }, update] = useUrlState();
  const filter = (change: Params) => update({ ...change, from: undefined });
  return (
    <>
      <SearchBox
        label="Search runs"
        placeholder="Name, error or label=value"
        value={q}
        onChange={(text) => filter({ q: text })}
      />
      <NativeSelect
        aria-label="Status"
        data={STATUSES}
        value={show}
        onChange={({ target }) => filter({ show: target.value })}
      />
      <NativeSelect
        aria-label="Period"
        data={PERIODS}
        value={hours}
        onChange={({ target }) => filter({ hours: target.value })}
      />
    </>
  );
}
