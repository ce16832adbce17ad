import { Group, Switch, Text } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { flyte } from "../api/flyte";
import { useMayRun } from "../api/session";
import type { Trigger } from "../api/types";
import { useCreateRun } from "../launch/requests";
import { flyteCommand } from "../lib/commands";
import { scheduledTime } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Confirm } from "../ui/Dialog";
import { Link } from "../ui/links";
import { Empty, Failure } from "../ui/states";
import { StateIcon } from "../ui/Status";
import { When } from "../ui/When";

export function TriggerTable({ triggers }: { triggers: Trigger[] }) {
  const scope = useScope();
  const mayRun = useMayRun()(scope.project);
  const toggle = useMutation({
    mutationFn: ({ task, name, active }: Trigger) =>
      flyte.triggers("updateTriggers", { names: [{ ...scope, taskName: task, name }], active: !active }),
  });
  const path = ({ task, name }: Trigger) => pagePath(scope, "triggers", task, name);
  return (
    <>
      <Failure error={toggle.error} />
      <DataTable
        rows={triggers}
        rowKey={path}
        empty={
          <Empty
            title="No triggers found. Add triggers= to a task and deploy it:"
            command={flyteCommand(scope, "deploy", "FILE.py ENV")}
          />
        }
        columns={[
          [
            "Active",
            (trigger) => (
              <Switch
                aria-label={`${trigger.name} is active`}
                checked={trigger.active}
                disabled={!mayRun}
                onChange={() => toggle.mutate(trigger)}
              />
            ),
            70,
          ],
          ["Trigger", (trigger) => <Link href={path(trigger)}>{trigger.name}</Link>],
          ["Task", ({ task }) => <Link href={pagePath(scope, "tasks", task)}>{task}</Link>],
          ["Fires", ({ when }) => when, 140],
          ["Overlap", ({ overlap }) => overlap, 80],
          [
            "Next",
            ({ next, zone }) =>
              next.map((at, index) => (
                <div key={at} className={index ? "dim" : undefined}>
                  <time dateTime={at}>{scheduledTime(zone, at)}</time>
                </div>
              )),
          ],
          [
            "Last results",
            ({ recent }) =>
              recent.length > 0 && (
                <Group gap={3} wrap="nowrap">
                  {recent.map(({ run, phase }) => (
                    <Link key={run} href={pagePath(scope, "runs", run)} title={run}>
                      <StateIcon state={phase} />
                    </Link>
                  ))}
                </Group>
              ),
          ],
          [
            "Last fired",
            ({ last, error }) => (
              <>
                {last ? <When at={last} /> : "Never"}
                <Text size="xs" c="var(--red)">
                  {error}
                </Text>
              </>
            ),
          ],
          mayRun && ["Actions", (trigger) => !trigger.on_artifact && <RunNow {...trigger} />, 110],
        ]}
      />
    </>
  );
}

function RunNow({ task, name }: Trigger) {
  const triggerName = { ...useScope(), taskName: task, name };
  const createRun = useCreateRun();
  return (
    <Confirm label="Run now" title={`Run ${name} now?`} perform={() => createRun({ triggerName })}>
      <Text>This starts one run with the trigger's inputs and the current time. The schedule does not change.</Text>
    </Confirm>
  );
}
