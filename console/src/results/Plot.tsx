import { Group, NativeSelect } from "@mantine/core";
import { CartesianGrid, Scatter, ScatterChart, Tooltip, XAxis, YAxis } from "recharts";
import { useResource } from "../api/queries";
import type { ResultCell, ResultPage } from "../api/types";
import { plural, visible } from "../lib/format";
import { actionPath, useGo, useScope, useUrlState } from "../lib/location";
import { AXIS, GRID, TOOLTIP } from "../ui/charts";
import { Failure } from "../ui/states";
import { isInput, isOutput, labelOf, numberText } from "./columns";

const MAX_POINTS = 2000;
const LOG_SCALE_RATIO = 100;

/** An output against an input or the time, for the calls that the table's filter finds. */
export function Plot({ page }: { page: ResultPage }) {
  const [state, update] = useUrlState();
  const varying = page.columns.filter(({ constant }) => !constant).map(({ key }) => key);
  const numeric = page.columns
    .filter((_, index) => page.rows.some(({ cells }) => typeof cells[index]?.number === "number"))
    .map(({ key }) => key);
  const xs = [...page.columns.map(({ key }) => key).filter(isInput), "started", "duration"];
  const ys = [...numeric.filter(isOutput), "duration"];
  const x = state.x ?? xs.find((key) => varying.includes(key)) ?? "started";
  const y = state.y ?? ys.find((key) => varying.includes(key)) ?? "duration";
  const choices = (keys: string[]) =>
    [...new Set(keys)].map((key) => ({ value: key, label: visible(labelOf(key, page)) }));
  if (page.rows.length < 2) return null;
  return (
    <div className="card padded">
      <Group gap="xs" mb="xs">
        <NativeSelect
          label="Plot"
          maw={220}
          data={choices([...ys, y])}
          value={y}
          onChange={({ target }) => update({ y: target.value })}
        />
        <NativeSelect
          label="Against"
          maw={220}
          data={choices([...xs, x])}
          value={x}
          onChange={({ target }) => update({ x: target.value })}
        />
      </Group>
      <Points task={page.task} x={x} y={y} labels={[x, y].map((key) => visible(labelOf(key, page)))} />
    </div>
  );
}

function Points({ task, x, y, labels }: { task: string; x: string; y: string; labels: string[] }) {
  const scope = useScope();
  const go = useGo();
  const [{ sort, order, where }] = useUrlState();
  const { data, error } = useResource(
    "results",
    { task, sort, order, where, x, y, limit: MAX_POINTS },
    { refetchInterval: 10_000 },
  );
  const calls = (data?.rows ?? []).flatMap(({ run, action, cells: [across, up] }) =>
    across && typeof up?.number === "number" ? [{ run, action, across, up }] : [],
  );
  const isNumeric = calls.every(({ across }) => across.number !== null && across.kind !== "boolean");
  const points = calls.map((call) => ({
    ...call,
    x: isNumeric ? call.across.number : visible(call.across.text),
    y: call.up.number,
  }));
  const across = isNumeric
    ? numericAxis(calls.map((call) => call.across))
    : { type: "category" as const, allowDuplicatedCategory: false };
  const lacking = (data?.rows.length ?? 0) - calls.length;
  return (
    <>
      <Failure error={error} />
      <ScatterChart responsive width="100%" height={240} aria-label={`${labels[1]} against ${labels[0]}`}>
        <CartesianGrid {...GRID} />
        <XAxis {...AXIS} {...across} dataKey="x" padding={{ left: 16, right: 16 }} />
        <YAxis {...AXIS} {...numericAxis(calls.map(({ up }) => up))} dataKey="y" width="auto" />
        <Tooltip
          {...TOOLTIP}
          content={({ payload }) => <Details call={payload[0]?.payload as Call} labels={labels} />}
        />
        <Scatter
          data={points}
          fill="var(--mantine-color-anchor)"
          fillOpacity={0.75}
          cursor="pointer"
          isAnimationActive={false}
          onClick={(_, index) => go(actionPath(scope, calls[index]?.run ?? "", calls[index]?.action))}
        />
      </ScatterChart>
      <span className="dim">
        {data?.token && `The first ${plural(MAX_POINTS, "call")}, in the table's order. `}
        {lacking > 0 && `${plural(lacking, "call")} without a point.`}
      </span>
    </>
  );
}

/** Logarithmic for positive numbers that span orders of magnitude, as learning rates do. */
function numericAxis(cells: ResultCell[]) {
  const numbers = cells.map(({ number }) => number ?? 0);
  const [least, most, kind] = [Math.min(...numbers), Math.max(...numbers), cells[0]?.kind ?? "number"];
  const axis = { type: "number" as const, tickFormatter: (number: number) => numberText(kind, number) };
  if (!(kind === "number" && least > 0 && most / least >= LOG_SCALE_RATIO))
    return { ...axis, domain: ["auto", "auto"] };
  const [first, last] = [Math.floor(Math.log10(least)), Math.ceil(Math.log10(most))];
  const ticks = Array.from({ length: last - first + 1 }, (_, index) => Number(`1e${first + index}`));
  return { ...axis, scale: "log" as const, domain: [Number(`1e${first}`), Number(`1e${last}`)], ticks };
}

interface Call {
  run: string;
  across: ResultCell;
  up: ResultCell;
}

function Details({ call, labels }: { call?: Call; labels: string[] }) {
  return (
    call && (
      <div className="card padded">
        <b>{call.run}</b>
        {[call.across, call.up].map(({ text }, index) => (
          <div key={index} className="results-value">
            {labels[index]}: {visible(text)}
          </div>
        ))}
      </div>
    )
  );
}
