import { Bar, BarChart, CartesianGrid, Tooltip, XAxis, YAxis } from "recharts";
import { dateTime, duration } from "../lib/format";
import { pagePath, useGo, useScope } from "../lib/location";
import { isFailure } from "../lib/phases";
import { useRuns } from "../runs/useRuns";
import { AXIS, GRID, TOOLTIP } from "../ui/charts";
import { Section } from "../ui/layout";

export function DurationChart({ task, version }: { task: string; version: string }) {
  const scope = useScope();
  const go = useGo();
  const runs = useRuns({ task, version, limit: 100 }).data?.runs ?? [];
  const bars = runs
    .filter((run) => run.ended)
    .reverse()
    .map(({ run, phase, created, ended }) => ({
      run,
      created,
      ms: Date.parse(ended ?? created) - Date.parse(created),
      fill: isFailure(phase) ? "var(--red)" : phase === "aborted" ? "var(--dim)" : "var(--green)",
    }));
  const label = (name: unknown) =>
    runs.filter(({ run }) => run === name).map(({ run, phase, created }) => `${run}, ${phase}, ${dateTime(created)}`);
  return (
    bars.length > 0 && (
      <Section title="Duration history">
        <div className="card padded">
          <BarChart responsive width="100%" height={170} data={bars} aria-label="Durations of recent runs">
            <CartesianGrid {...GRID} />
            <XAxis {...AXIS} dataKey="run" />
            <YAxis {...AXIS} tickFormatter={duration} />
            <Tooltip {...TOOLTIP} labelFormatter={label} formatter={(ms) => duration(Number(ms))} />
            <Bar
              dataKey="ms"
              name="Duration"
              maxBarSize={28}
              radius={2}
              cursor="pointer"
              isAnimationActive={false}
              onClick={(_, index) => go(pagePath(scope, "runs", bars[index]?.run ?? ""))}
            />
          </BarChart>
        </div>
      </Section>
    )
  );
}
