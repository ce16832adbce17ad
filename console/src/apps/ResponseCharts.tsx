import { Bar, BarChart, CartesianGrid, Legend, Line, LineChart, Tooltip, XAxis, YAxis } from "recharts";
import type { Interval } from "../api/types";
import { duration, plural } from "../lib/format";
import { AXIS, GRID, TOOLTIP } from "../ui/charts";
import { Section } from "../ui/layout";

const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
const time = (seconds: unknown) => TIME.format(1000 * (Number(seconds) || 0));
const LEGEND = { iconSize: 10, formatter: (name: string) => <span className="dim">{name}</span> };
const PERCENTILES = [
  ["p50", "var(--link)", undefined],
  ["p95", "var(--amber)", "5 3"],
] as const;

/** The last hour, in steps of five minutes. */
export function ResponseCharts({ intervals }: { intervals: Interval[] }) {
  const data = intervals.map((each) => ({ ...each, ...each.latency_ms, others: each.responses - each.errors }));
  const total = (field: "responses" | "errors") => intervals.reduce((sum, each) => sum + each[field], 0);
  const counts = `${total("errors").toLocaleString()} of ${plural(total("responses"), "response")}`;
  return (
    <div className="columns">
      <Section title="Errors" actions={<span className="dim">{counts}</span>}>
        <div className="card padded">
          <BarChart responsive width="100%" height={160} data={data} aria-label="Responses and errors">
            <CartesianGrid {...GRID} />
            <XAxis {...AXIS} dataKey="start" tickFormatter={time} />
            <YAxis {...AXIS} width={44} tickCount={3} allowDecimals={false} />
            <Tooltip {...TOOLTIP} labelFormatter={(at) => `From ${time(at)}`} />
            <Legend {...LEGEND} />
            <Bar dataKey="errors" name="Errors (5xx)" fill="var(--red)" stackId="all" isAnimationActive={false} />
            <Bar dataKey="others" name="Other responses" fill="var(--dim)" stackId="all" isAnimationActive={false} />
          </BarChart>
        </div>
      </Section>
      <Section title="Latency">
        <div className="card padded">
          <LineChart responsive width="100%" height={160} data={data} aria-label="Latency">
            <CartesianGrid {...GRID} />
            <XAxis {...AXIS} dataKey="start" tickFormatter={time} padding={{ left: 12, right: 12 }} />
            <YAxis {...AXIS} width={60} tickCount={3} tickFormatter={duration} />
            <Tooltip
              {...TOOLTIP}
              labelFormatter={(at) => `From ${time(at)}`}
              formatter={(ms) => duration(Number(ms))}
            />
            <Legend {...LEGEND} />
            {PERCENTILES.map(([key, color, dashes]) => (
              <Line
                key={key}
                dataKey={key}
                stroke={color}
                strokeDasharray={dashes}
                dot={{ fill: color, strokeDasharray: "0" }}
                isAnimationActive={false}
              />
            ))}
          </LineChart>
        </div>
      </Section>
    </div>
  );
}
