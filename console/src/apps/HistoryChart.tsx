import { Area, AreaChart, CartesianGrid, Tooltip, XAxis, YAxis } from "recharts";
import type { AppDetails } from "../api/types";
import { clock } from "../lib/format";
import { AXIS, GRID, TOOLTIP } from "../ui/charts";
import { Section } from "../ui/layout";

interface Props {
  title: string;
  field: "replicas" | "rate";
  history: AppDetails["history"];
}

const time = (seconds: unknown) => clock(1000 * (Number(seconds) || 0));

export function HistoryChart({ title, field, history }: Props) {
  return (
    <Section title={title}>
      <div className="card padded">
        <AreaChart responsive width="100%" height={140} data={history} aria-label={title}>
          <CartesianGrid {...GRID} />
          <XAxis {...AXIS} dataKey="at" type="number" domain={["dataMin", "dataMax"]} tickFormatter={time} />
          <YAxis {...AXIS} width={44} tickCount={3} allowDecimals={field === "rate"} />
          <Tooltip {...TOOLTIP} labelFormatter={time} />
          <Area
            dataKey={field}
            name={title}
            type={field === "rate" ? "linear" : "stepAfter"}
            stroke="var(--link)"
            fill="var(--link)"
            fillOpacity={0.12}
            isAnimationActive={false}
          />
        </AreaChart>
      </div>
    </Section>
  );
}
