import { Checkbox, Group, Text } from "@mantine/core";
import { useMediaQuery, useSet } from "@mantine/hooks";
import type { ReactNode } from "react";
import type { Params } from "../api/http";
import { useMayRun } from "../api/session";
import type { Summary } from "../api/types";
import { plural, scheduledTime, visible } from "../lib/format";
import { pagePath, useScope, useUrlState } from "../lib/location";
import { isTerminal } from "../lib/phases";
import { DataTable, type Column } from "../ui/DataTable";
import { Elapsed } from "../ui/Elapsed";
import { Link } from "../ui/links";
import { PAGE_SIZE, Pager, usePageToken } from "../ui/Pager";
import { Empty, Loaded } from "../ui/states";
import { Status } from "../ui/Status";
import { When } from "../ui/When";
import { Abort, abortRuns } from "./Abort";
import { originFilter, RunFilters } from "./RunFilters";
import { useRuns } from "./useRuns";

const runPath = (run: Summary) => pagePath(run, "runs", run.run);

const status = (run: Summary) => <Status state={run.paused ? "paused" : run.phase} />;
const task = (run: Summary) => run.task && <Link href={pagePath(run, "tasks", run.task)}>{run.task}</Link>;
const scheduled = ({ scheduled, zone }: Summary) =>
  scheduled && (
    <time dateTime={scheduled} style={{ whiteSpace: "normal" }}>
      {scheduledTime(zone, scheduled)}
    </time>
  );

const name = (run: Summary) => (
  <>
    <div>
      <Link href={runPath(run)}>{run.run}</Link>
    </div>
    <Text size="xs" c="dimmed" maw={300} lineClamp={1} title={run.note} style={{ overflowWrap: "anywhere" }}>
      {visible([run.image, run.note].filter(Boolean).join(": "))}
    </Text>
    {!!run.failed_actions && (
      <Text size="xs" c="var(--amber)">
        with {plural(run.failed_actions, "failed action")}
      </Text>
    )}
  </>
);

function wideColumns(runs: Summary[], allProjects: boolean): (Column<Summary> | false)[] {
  return [
    ["Status", status, runs.some(({ paused }) => paused) ? 170 : 140],
    ["Run", name],
    ["Task", task],
    runs.some((run) => run.scheduled) && ["Scheduled for", scheduled],
    ["Created", (run) => <When at={run.created} />, 110],
    ["Duration", (run) => <Elapsed start={run.created} end={run.ended} />, 90],
    ["Started by", (run) => (run.trigger ? `trigger ${run.trigger}` : run.user)],
    allProjects && ["Project", (run) => `${run.project}/${run.domain}`],
  ];
}

function phoneColumns(runs: Summary[], allProjects: boolean): Column<Summary>[] {
  const run = (run: Summary) => (
    <div style={{ overflowWrap: "anywhere" }}>
      {name(run)}
      <div className="dim">{visible(allProjects ? `${run.project}/${run.domain} · ${run.task}` : run.task)}</div>
      {run.scheduled && <div className="dim">For {scheduled(run)}</div>}
    </div>
  );
  const state = (run: Summary) => (
    <>
      {status(run)}
      <div className="dim">
        <When at={run.created} />
      </div>
    </>
  );
  return [
    ["Run", run],
    ["Status", state, runs.some(({ paused }) => paused) ? 120 : 100],
  ];
}

export function RunList({ of, empty }: { of?: Params; empty: ReactNode }) {
  const { project } = useScope();
  const [{ q, show, hours, trigger, hide = "" }] = useUrlState();
  const token = usePageToken();
  const query = useRuns({
    ...originFilter(trigger, hide),
    ...of,
    search: q,
    phase: show,
    hours,
    token,
    limit: PAGE_SIZE,
    details: "true",
  });
  const { selected, column } = useSelection(query.data?.runs ?? []);
  const phone = useMediaQuery("(width < 48rem)", false, { getInitialValueInEffect: false });
  const columns = phone ? phoneColumns : wideColumns;
  const label = `Abort ${plural(selected.length, "run")}`;
  return (
    <>
      <Group gap="xs">
        <RunFilters byOrigin={!of} />
        {selected.length > 0 && (
          <Abort label={label} title={`${label}?`} abort={(reason, key) => abortRuns(selected, reason, key)} />
        )}
      </Group>
      <Loaded query={query}>
        {({ runs }) => (
          <DataTable<Summary>
            rows={runs}
            rowKey={runPath}
            fitsPhone
            columns={[column, ...columns(runs, !project)]}
            empty={q || show || hours || trigger || hide || token ? <Empty title="No runs match." /> : empty}
          />
        )}
      </Loaded>
      <Pager next={query.data?.token} />
    </>
  );
}

/** Only listed runs that the user can abort count as selected. */
function useSelection(runs: Summary[]) {
  const mayRun = useMayRun();
  const checked = useSet<string>();
  const abortable = runs.filter((run) => !isTerminal(run.phase) && mayRun(run.project));
  const box = (label: string, members: Summary[]) => (
    <Checkbox
      aria-label={label}
      checked={members.every((run) => checked.has(runPath(run)))}
      onChange={({ target }) => members.forEach((run) => checked[target.checked ? "add" : "delete"](runPath(run)))}
    />
  );
  const column: Column<Summary> = [
    box("Select all unfinished runs", abortable),
    (run) => abortable.includes(run) && box(`Select ${run.run}`, [run]),
    36,
  ];
  return { selected: abortable.filter((run) => checked.has(runPath(run))), column: abortable.length > 0 && column };
}
