import type { ResultCell, ResultPage, ResultRow } from "../api/types";
import { dateTime, duration } from "../lib/format";

const FACTS: Partial<Record<string, string>> = {
  run: "Run",
  phase: "Phase",
  started: "Started",
  duration: "Duration",
  commit: "Commit",
  edit: "Edit",
  omitted: "Omitted",
};

export const isInput = (key: string) => key.startsWith("input.");
export const isOutput = (key: string) => key.startsWith("output.");

/** Without `input.` or `output.`, unless both exist. */
export function labelOf(key: string, { columns }: ResultPage): string {
  const name = key.replace(/^(in|out)put\./, "");
  const isAmbiguous = columns.filter((each) => [`input.${name}`, `output.${name}`].includes(each.key)).length > 1;
  return FACTS[key] ?? (isAmbiguous ? key : name);
}

export const cellOf = (page: ResultPage, row: ResultRow, key: string) =>
  row.cells[page.columns.findIndex((column) => column.key === key)] ?? null;

export const callOf = ({ run, action }: ResultRow) => `${run}/${action}`;

/** The number of a cell of this kind, for an axis or a tooltip. */
export function numberText(kind: ResultCell["kind"], number: number): string {
  if (kind === "time") return dateTime(number * 1000);
  if (kind === "duration") return duration(number * 1000);
  return String(Number(number.toPrecision(6)));
}
