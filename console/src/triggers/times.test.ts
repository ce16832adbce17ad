import { expect, test } from "vitest";
import type { ScheduleGrid } from "../api/types";
import { columnOf, neighbour, timeLabel } from "./times";

test("a time is labelled by the trigger's clock and offset", () => {
  expect(timeLabel("2025-10-26T02:30:00+02:00")).toMatch(/26.*02:30 UTC\+02:00$/);
  expect(timeLabel("2025-10-26T02:30:07.250000Z")).toMatch(/02:30:07 UTC$/);
  expect(columnOf("month", "2025-10-26T23:30:00-08:00")).toBe("26");
});

test("the arrow keys keep to their column, and pass over empty rows", () => {
  const at = (day: string) => `2025-${day}T06:00:00Z`;
  const row = (...days: string[]) => ({
    start: "",
    times: days.map((day) => ({ due: at(day), result: "missed" as const, detail: "", runs: [] })),
  });
  const rows = [row("01-01", "01-15", "01-31"), row(), row("03-01", "03-15")];
  const grid: ScheduleGrid = { zone: "UTC", unit: "month", rows, earlier: null, later: null };
  const moved = (day: string, key: string) => neighbour(grid, at(day), key)?.due.slice(5, 10);
  expect([moved("01-15", "ArrowDown"), moved("01-31", "ArrowDown")]).toEqual(["03-15", "03-15"]);
  expect([moved("01-31", "ArrowRight"), moved("01-01", "ArrowUp")]).toEqual(["03-01", undefined]);
});
