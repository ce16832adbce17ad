import { Group } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { allPages, flyte, projectId } from "../api/flyte";
import { get } from "../api/http";
import { resourceUrl } from "../api/queries";
import type { CalledTask, Scope } from "../api/types";
import { flyteCommand } from "../lib/commands";
import { contains, duration } from "../lib/format";
import { pagePath, useScope, useUrlState } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Page } from "../ui/layout";
import { Link } from "../ui/links";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded } from "../ui/states";
import { StateIcon } from "../ui/Status";
import { When } from "../ui/When";
import { callsPath } from "./Calls";

const NOT_CALLED: Omit<CalledTask, "task"> = { calls: 0, failed: 0, mean_ms: null, runs: [] };

/** The deployed tasks, and those that were only run or called. */
async function listTasks(scope: Scope) {
  const [calls, tasks] = await Promise.all([
    get<CalledTask[]>(resourceUrl(scope, "calls", {})),
    allPages(async (token) => {
      const page = await flyte.tasks("listTasks", { projectId: projectId(scope), request: { limit: 200, token } });
      return [page.tasks, page.token];
    }),
  ]);
  const called = new Map(calls.map((each) => [each.task, each]));
  const deployed = new Map(tasks.toReversed().map((task) => [task.taskId?.name ?? "", task.metadata]));
  return [...new Set([...called.keys(), ...deployed.keys()])]
    .filter(Boolean)
    .sort()
    .map((name) => ({ name, ...NOT_CALLED, ...called.get(name), ...deployed.get(name) }));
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
                  title="No tasks yet."
                  advice="Deploy an environment:"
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
                    {task.runs.map((each) => (
                      <Link key={callsPath(scope, each)} href={callsPath(scope, each)} title={each.run}>
                        <StateIcon state={each.phase} />
                      </Link>
                    ))}
                  </Group>
                ),
              ],
              [
                "Failure rate",
                ({ calls, failed }) => calls > 0 && `${percent(failed / calls)} of ${calls.toLocaleString()}`,
              ],
              ["Mean duration", ({ mean_ms: mean }) => mean !== null && duration(mean)],
              ["Last run", ({ runs }) => <When at={runs[0]?.last} />],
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
