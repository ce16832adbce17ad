import { Group } from "@mantine/core";
import type { RunDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import { useMemo } from "react";
import { useResource } from "../api/queries";
import { dateTime, plural, scheduledTime } from "../lib/format";
import { pagePath, useNamed } from "../lib/location";
import { isFailure, isTerminal } from "../lib/phases";
import { Elapsed } from "../ui/Elapsed";
import { Facts } from "../ui/layout";
import { Link } from "../ui/links";
import { StateIcon } from "../ui/Status";
import type { Tree } from "./tree";

export function RunFacts({ run, tree }: { run?: RunDetailsJson; tree: Tree }) {
  const scope = useNamed();
  const root = tree.root.action;
  const ended = isTerminal(tree.root.phase);
  const { data: later } = useResource("follow-ups", { run: scope.name }, { enabled: ended, refetchInterval: 10_000 });
  const failed = useMemo(
    () => [...tree.nodes.values()].filter(({ action }) => action && isFailure(action.phase)).length,
    [tree],
  );
  function followUps(recovers: boolean) {
    const links = (later ?? [])
      .filter((each) => each.recovers === recovers)
      .map(({ run, phase }) => (
        <Group key={run} gap={4} wrap="nowrap">
          <StateIcon state={phase} />
          <Link href={pagePath(scope, "runs", run)}>{run}</Link>
        </Group>
      ));
    return links.length > 0 && <Group gap="0 1rem">{links}</Group>;
  }
  const { task, executedBy, triggerName, relation, source } = run?.action?.metadata ?? {};
  const taskName = task?.id?.name ?? "";
  const origin = relation?.relatedTo?.name;
  const related = relation?.relationType === "RELATION_TYPE_RECOVER" ? "Recovers" : "Follows";
  const due = source === "RUN_SOURCE_SCHEDULE_TRIGGER" && run?.runSpec?.runStartTime;
  const triggers = useResource("triggers", { task: taskName }, { enabled: !!due });
  const zone = triggers.data?.find(({ name }) => name === triggerName)?.zone;
  return (
    <Facts
      facts={{
        Task: taskName && <Link href={pagePath(scope, "tasks", taskName)}>{taskName}</Link>,
        "Scheduled for": due && !triggers.isPending && scheduledTime(zone, due),
        Created: dateTime(root?.start),
        Duration: <Elapsed start={root?.start} end={root?.end} />,
        "Started by": executedBy?.user?.id?.subject,
        Trigger: triggerName && <Link href={pagePath(scope, "triggers", taskName, triggerName)}>{triggerName}</Link>,
        [related]: origin && <Link href={pagePath(scope, "runs", origin)}>{origin}</Link>,
        "Recovered by": followUps(true),
        "Rerun as": followUps(false),
        "Succeeded despite": tree.root.phase === "succeeded" && failed > 0 && (
          <Link href={`${pagePath(scope, "runs", scope.name)}?view=failures`}>{plural(failed, "failed action")}</Link>
        ),
        Queue: run?.runSpec?.queue,
        Labels: Object.entries(run?.runSpec?.labels?.values ?? {})
          .map((pair) => pair.join("="))
          .join(", "),
      }}
    />
  );
}
