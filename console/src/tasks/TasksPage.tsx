import { Group } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { allPages, flyte, projectId, taskGroups } from "../api/flyte";
import type { Scope } from "../api/types";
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

/** The deployed tasks, and those that were only run. */
async function listTasks(scope: Scope) {
  const [groups, tasks] = await Promise.all([
    taskGroups(scope),
    allPages(async (token) => {
      const page = await flyte.tasks("listTasks", { projectId: projectId(scope), request: { limit: 200, token } });
      return [page.tasks, page.token];
    }),
  ]);
  const runs = new Map(groups.map((group) => [group.taskName ?? "", group]));
  const deployed = new Map(tasks.toReversed().map((task) => [task.taskId?.name ?? "", task.metadata]));
  return [...new Set([...runs.keys(), ...deployed.keys()])]
    .filter(Boolean)
    .sort()
    .map((name) => ({ name, ...runs.get(name), ...deployed.get(name) }));
}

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
                    {task.recentStatuses?.map(({ runName = "", phase }) => (
                      <Link key={runName} href={pagePath(scope, "runs", runName)} title={runName}>
                        <StateIcon state={phaseOf(phase)} />
                      </Link>
                    ))}
                  </Group>
                ),
              ],
              [
                "Failure rate",
                (task) =>
                  task.totalRuns && `${Math.round(100 * Number(task.averageFailureRate ?? 0))}% of ${task.totalRuns}`,
              ],
              ["Mean duration", (task) => task.averageDuration && duration(1000 * parseFloat(task.averageDuration))],
              ["Last run", (task) => <When at={task.latestRunTime} />],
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
