import { Group } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import type { TaskGroupJson } from "flyteidl2/workflow/run_definition_pb";
import { allPages, flyte, projectId, taskGroups } from "../api/flyte";
import { get } from "../api/http";
import { resourceUrl } from "../api/queries";
import type { CalledTask, Scope } from "../api/types";
import { flyteCommand } from "../lib/commands";
import { contains, duration } from "../lib/format";
import { pagePath, useScope, useUrlState } from "../lib/location";
import { phaseOf } from "../lib/phases";
import { DataTable } from "../ui/DataTable";
import { Page } from "../ui/layout";
import { Link } from "../ui/links";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded } from "../ui/states";
import { StateIcon } from "../ui/Status";
import { When } from "../ui/When";
import { callsPath } from "./Calls";

const RECENT_RUNS = 5;

/** A task's own runs and its calls from other tasks, together. */
function usage(scope: Scope, own: TaskGroupJson = {}, called?: CalledTask) {
  const runs = Number(own.totalRuns ?? 0);
  const calls = runs + (called?.calls ?? 0);
  const failed = runs * Number(own.averageFailureRate ?? 0) + (called?.failed ?? 0);
  const timedRuns = own.averageDuration ? runs : 0;
  const timed = timedRuns + (called?.executed ?? 0);
  const ms =
    timedRuns * 1000 * parseFloat(own.averageDuration ?? "0") + (called?.executed ?? 0) * (called?.mean_ms ?? 0);
  const asRoot = (own.recentStatuses ?? []).map(({ runName = "", phase }) => ({
    run: runName,
    phase: phaseOf(phase),
    href: pagePath(scope, "runs", runName),
  }));
  const asChild = (called?.runs ?? []).map((each) => ({
    run: each.run,
    phase: each.failed ? ("failed" as const) : each.unfinished ? ("running" as const) : ("succeeded" as const),
    href: callsPath(scope, each),
  }));
  const times = [own.latestRunTime, called?.runs[0]?.last].flatMap((at) => at ?? []);
  return {
    calls,
    failureRate: failed / calls,
    meanMs: timed ? ms / timed : undefined,
    recent: [...asRoot, ...asChild].slice(0, Math.max(RECENT_RUNS, asRoot.length)),
    last: times.sort((a, b) => Date.parse(b) - Date.parse(a))[0],
  };
}

/** The deployed tasks, and those that were only run or called. */
async function listTasks(scope: Scope) {
  const [groups, children, tasks] = await Promise.all([
    taskGroups(scope),
    get<CalledTask[]>(resourceUrl(scope, "calls", {})),
    allPages(async (token) => {
      const page = await flyte.tasks("listTasks", { projectId: projectId(scope), request: { limit: 200, token } });
      return [page.tasks, page.token];
    }),
  ]);
  const runs = new Map(groups.map((group) => [group.taskName ?? "", group]));
  const called = new Map(children.map((each) => [each.task, each]));
  const deployed = new Map(tasks.toReversed().map((task) => [task.taskId?.name ?? "", task.metadata]));
  return [...new Set([...runs.keys(), ...called.keys(), ...deployed.keys()])]
    .filter(Boolean)
    .sort()
    .map((name) => ({ name, ...usage(scope, runs.get(name), called.get(name)), ...deployed.get(name) }));
}

/** A few failures in many calls must not look like none. */
const percent = (share: number) => (share > 0 && share < 0.005 ? "<1%" : `${Math.round(100 * share)}%`);

export default function TasksPage() {
  const scope = useScope();
  const [{ q }, update] = useUrlState();
  const query = useQuery({ queryKey: ["tasks", scope], queryFn: () => listTasks(scope), refetchInterval: 10_000 });
  return (
    <Page title="Tasks" actions={<SearchBox label="Search tasks" value={q} onChange={(text) => update({ q: text })} />}>
      <Loaded query={query}>
        {(tasks) => (
          <DataTable
            rows={tasks.filter(({ name }) => contains(name, q))}
            empty={
              q ? (
                <Empty title="No tasks match." />
              ) : (
                <Empty
                  title="No tasks yet. Deploy an environment:"
                  command={flyteCommand(scope, "deploy", "FILE.py ENV")}
                />
              )
            }
            columns={[
              [
                "Task",
                ({ name, shortDescription }) => (
                  <>
                    <Link href={pagePath(scope, "tasks", name)}>{name}</Link>
                    <div className="dim">{shortDescription}</div>
                  </>
                ),
              ],
              [
                "Recent runs",
                (task) => (
                  <Group gap={3}>
                    {task.recent.map(({ run, phase, href }) => (
                      <Link key={href} href={href} title={run}>
                        <StateIcon state={phase} />
                      </Link>
                    ))}
                  </Group>
                ),
              ],
              [
                "Failure rate",
                ({ calls, failureRate }) => calls > 0 && `${percent(failureRate)} of ${calls.toLocaleString()}`,
              ],
              ["Mean duration", ({ meanMs }) => meanMs !== undefined && duration(meanMs)],
              ["Last run", ({ last }) => <When at={last} />],
              [
                "Deployed",
                (task) => (task.deployedAt ? <When at={task.deployedAt} /> : <span className="dim">Not deployed</span>),
              ],
            ]}
          />
        )}
      </Loaded>
    </Page>
  );
}
