import type { TaskCalls, TaskComparison } from "../api/types";
import { duration, plural } from "../lib/format";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";

export function TaskDurations({ tasks, before, after }: { tasks: TaskComparison[]; before: string; after: string }) {
  return (
    <Section title="Mean duration by task">
      <div className="differences">
        <DataTable
          rows={tasks}
          columns={[
            ["Task", ({ name }) => name],
            [before, (task) => <Calls of={task.before} />],
            [after, (task) => <Calls of={task.after} baseline={task.before?.mean_ms} />],
          ]}
        />
      </div>
    </Section>
  );
}

function Calls({ of, baseline = null }: { of: TaskCalls | null; baseline?: number | null }) {
  if (!of) return <span className="dim">Not called</span>;
  const { mean_ms: mean, calls, failed, cached, reused } = of;
  const change = mean === null || baseline === null ? 0 : Math.round(mean - baseline);
  const counts = [
    plural(calls, "call"),
    failed && `${failed} failed`,
    cached && `${cached} cached`,
    reused && `${reused} reused`,
  ];
  return (
    <>
      {mean !== null ? duration(mean) : cached + reused === calls ? "Did not run" : "Unfinished"}
      {change !== 0 && ` (${change > 0 ? "+" : "−"}${duration(Math.abs(change))})`}
      <span className="dim"> · {counts.filter(Boolean).join(", ")}</span>
    </>
  );
}
