import { Group, Switch, Text } from "@mantine/core";
import type { MouseEvent } from "react";
import { flyte } from "../api/flyte";
import { useOperation } from "../api/operation";
import { useMayRun } from "../api/session";
import type { Trigger } from "../api/types";
import { useCreateRun } from "../launch/requests";
import { flyteCommand } from "../lib/commands";
import { dateTimeIn, visible } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Confirm, Refusal } from "../ui/Dialog";
import { Link } from "../ui/links";
import { Empty } from "../ui/states";
import { StateIcon } from "../ui/Status";
import { When } from "../ui/When";

/** A double click would switch there and back. */
function ignoreSecondClick(event: MouseEvent) {
  if (event.detail > 1) event.preventDefault();
}

export function TriggerTable({ triggers }: { triggers: Trigger[] }) {
  const scope = useScope();
  const mayRun = useMayRun()(scope.project);
  const toggle = useOperation(
    ({ task, name, active }: Trigger, key) =>
      flyte.triggers("updateTriggers", { names: [{ ...scope, taskName: task, name }], active: !active }, key),
    { repeatable: true },
  );
  const path = ({ task, name }: Trigger) => pagePath(scope, "triggers", task, name);
  return (
    <>
      <DataTable
        rows={triggers}
        rowKey={path}
        empty={
          <Empty
            title="No triggers found."
            advice="Add triggers= to a task and deploy it:"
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
                onChange={() => toggle.submit(trigger)}
                wrapperProps={{ onClick: ignoreSecondClick }}
              />
            ),
            70,
          ],
          [
            "Trigger",
            (trigger) => (
              <Link className="breakable" href={path(trigger)}>
                {trigger.name}
              </Link>
            ),
          ],
          [
            "Task",
            ({ task }) => (
              <Link className="breakable" href={pagePath(scope, "tasks", task)}>
                {task}
              </Link>
            ),
          ],
          ["Fires", ({ when }) => <span className="breakable">{visible(when)}</span>, 140],
          ["Overlap", ({ overlap }) => overlap, 80],
          [
            "Next",
            ({ next, zone }) => (
              <>
                {next.map((at, index) => (
                  <div key={at} className={index ? "dim" : undefined}>
                    <time dateTime={at}>{dateTimeIn(zone, at)}</time>
                  </div>
                ))}
                {next.length > 0 && <div className="dim breakable">{zone}</div>}
              </>
            ),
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
      <Refusal error={toggle.error} />
    </>
  );
}

function RunNow({ task, name }: Trigger) {
  const triggerName = { ...useScope(), taskName: task, name };
  const createRun = useCreateRun();
  return (
    <Confirm label="Run now" title={`Run ${name} now?`} perform={(_, key) => createRun({ triggerName }, key)}>
      <Text>This starts one run with the trigger's inputs and the current time. The schedule does not change.</Text>
    </Confirm>
  );
}
