export const AXIS = { tick: { fill: "var(--dim)", fontSize: 12 }, axisLine: false, tickLine: false, minTickGap: 24 };

export const GRID = { stroke: "var(--border)", vertical: false };

export const TOOLTIP = {
  contentStyle: { background: "var(--surface)", borderColor: "var(--border)", borderRadius: 6 },
  itemStyle: { color: "inherit" },
  cursor: { fill: "var(--selected)" },
  isAnimationActive: false,
};
