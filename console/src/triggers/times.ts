/** The layout of a trigger's times. The server writes each in the trigger's time zone, whose clock the labels show. */
import type { ScheduledTime, ScheduleGrid } from "../api/types";

type Unit = ScheduleGrid["unit"];
export type Result = ScheduledTime["result"];

export const RESULTS: Record<Result, { label: string; meaning?: string }> = {
  succeeded: { label: "Succeeded" },
  failed: { label: "Failed" },
  missed: { label: "Missed", meaning: "The server was down, or could not start runs." },
  running: { label: "Running" },
  queued: { label: "Queued" },
  skipped: { label: "Skipped" },
  aborted: { label: "Aborted" },
  unknown: { label: "No record", meaning: "If it had a run, that was pruned." },
  inactive: { label: "Inactive", meaning: "The trigger was not active at this time." },
  upcoming: { label: "Upcoming" },
};

export const canBackfill = ({ result }: ScheduledTime) => !["upcoming", "queued", "running"].includes(result);

export const needsBackfill = ({ result }: ScheduledTime) => result === "failed" || result === "missed";

function formatter(options: Intl.DateTimeFormatOptions) {
  const format = new Intl.DateTimeFormat(undefined, { ...options, hourCycle: "h23", timeZone: "UTC" });
  return (at: string) => format.format(new Date(`${at.slice(0, 19)}Z`));
}

const DAY = { month: "short", day: "numeric" } as const;
const CLOCK = { hour: "2-digit", minute: "2-digit" } as const;
const monthName = formatter({ month: "short" });
const toMinute = formatter({ weekday: "short", year: "numeric", ...DAY, ...CLOCK });
const toSecond = formatter({ weekday: "short", year: "numeric", ...DAY, ...CLOCK, second: "2-digit" });

/** `column` is where an ISO 8601 time has the two digits of the next smaller unit. */
const UNITS: Record<Unit, { column: number; row: (at: string) => string }> = {
  year: { column: 5, row: formatter({ year: "numeric" }) },
  month: { column: 8, row: formatter({ year: "numeric", month: "short" }) },
  day: { column: 11, row: formatter({ weekday: "short", ...DAY }) },
  hour: { column: 14, row: formatter({ ...DAY, ...CLOCK }) },
  minute: { column: 17, row: formatter({ ...DAY, ...CLOCK }) },
};

export const rowLabel = (unit: Unit, start: string) => UNITS[unit].row(start);

export const columnOf = (unit: Unit, due: string) => due.slice(UNITS[unit].column, UNITS[unit].column + 2);

export const columnLabel = (unit: Unit, column: string) =>
  unit === "year" ? monthName(`2000-${column}-01T00:00:00`) : unit === "month" ? String(Number(column)) : column;

/** With its offset, which tells apart the two times of an hour that a clock change repeats. */
export function timeLabel(due: string): string {
  return `${(due.slice(17, 19) === "00" ? toMinute : toSecond)(due)} UTC${/[+-][\d:]+$/.exec(due.slice(19))?.[0] ?? ""}`;
}

/** The time to which a key moves the focus. */
export function neighbour({ unit, rows }: ScheduleGrid, due: string, key: string): ScheduledTime | undefined {
  const filled = rows.map(({ times }) => times).filter((times) => times.length);
  const all = filled.flat();
  const index = all.findIndex((time) => time.due === due);
  const row = filled.findIndex((times) => times.some((time) => time.due === due));
  const below = (times: ScheduledTime[] = []) =>
    times.find((time) => columnOf(unit, time.due) >= columnOf(unit, due)) ?? times.at(-1);
  return {
    ArrowLeft: all[index - 1],
    ArrowRight: all[index + 1],
    ArrowUp: below(filled[row - 1]),
    ArrowDown: below(filled[row + 1]),
    Home: filled[row]?.[0],
    End: filled[row]?.at(-1),
  }[key];
}
