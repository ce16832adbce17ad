import type { RunDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import { useResource } from "../api/queries";
import type { Action } from "../api/types";
import { dateTime, scheduledTime } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { Elapsed } from "../ui/Elapsed";
import { Facts } from "../ui/layout";
import { Link } from "../ui/links";

export function RunFacts({ run, root }: { run?: RunDetailsJson; root?: Action }) {
  const scope = useScope();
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
        Queue: run?.runSpec?.queue,
        Labels: Object.entries(run?.runSpec?.labels?.values ?? {})
          .map((pair) => pair.join("="))
          .join(", "),
      }}
    />
  );
}
