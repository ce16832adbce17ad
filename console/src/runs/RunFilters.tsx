import { NativeSelect } from "@mantine/core";
import type { Params } from "../api/http";
import { useResource } from "../api/queries";
import { useScope, useUrlState } from "../lib/location";
import { PHASES, phaseLabel } from "../lib/phases";
import { SearchBox } from "../ui/SearchBox";

/** Only an action within a run is suspended, or reused by a recovery. */
const NOT_OF_RUNS = ["suspended", "recovered"];
const STATUSES = [
  { value: "", label: "Any status" },
  ...PHASES.filter((value) => !NOT_OF_RUNS.includes(value)).map((value) => ({ value, label: phaseLabel(value) })),
];
export const PERIODS = [
  { value: "", label: "Any time" },
  { value: "1", label: "Last hour" },
  { value: "24", label: "Last 24 hours" },
  { value: "168", label: "Last 7 days" },
  { value: "720", label: "Last 30 days" },
];

const HIDDEN = [
  { value: "", label: "All runs" },
  { value: "builds", label: "Hide builds" },
  { value: "scheduled", label: "Hide scheduled runs" },
  { value: "builds,scheduled", label: "Hide both" },
];

/** The parameters of the list for those of the URL, in which a trigger is TASK/TRIGGER. */
export function originFilter(trigger = "", hide = ""): Params {
  const slash = trigger.lastIndexOf("/");
  return {
    task: trigger.slice(0, Math.max(slash, 0)),
    trigger: trigger.slice(slash + 1),
    hide_builds: hide.includes("builds") ? "true" : "",
    hide_scheduled: hide.includes("scheduled") && !trigger ? "true" : "",
  };
}

/** `byOrigin` is for a list that is not about one task or trigger already. */
export function RunFilters({ byOrigin }: { byOrigin: boolean }) {
  const [{ q, show = "", hours = "", trigger = "", hide = "" }, update] = useUrlState();
  const { project } = useScope();
  const { data = [] } = useResource("triggers", {}, { enabled: byOrigin && !!project, refetchInterval: 60_000 });
  const triggers = [...new Set([...data.map(({ task, name }) => `${task}/${name}`), trigger])].filter(Boolean);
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
      {byOrigin && triggers.length > 0 && (
        <NativeSelect
          aria-label="Trigger"
          maw={240}
          data={[{ value: "", label: "Any trigger" }, ...triggers]}
          value={trigger}
          onChange={({ target }) => filter({ trigger: target.value })}
        />
      )}
      {byOrigin && (
        <NativeSelect
          aria-label="Hide"
          data={HIDDEN}
          value={hide}
          onChange={({ target }) => filter({ hide: target.value })}
        />
      )}
    </>
  );
}
