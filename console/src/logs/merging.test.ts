import { expect, test } from "vitest";
import type { Output } from "../api/types";
import { MergedLog } from "./merging";

type Logs = Record<string, Output["lines"]>;

/** As the server does, with pages of two lines. */
const reader = (logs: Logs) => (wanted: string) =>
  Promise.resolve(
    wanted.split(",").map((place) => {
      const [action = "", attempt = "", position] = place.split(":");
      const all = logs[`${action}:${attempt}`] ?? [];
      const next = Math.min(Number(position) + 2, all.length);
      return { lines: all.slice(Number(position), next), next, more: next < all.length };
    }),
  );
const action = (id: string, end: number | null = 9) => ({ id, start: 0, end, attempts: 1, logs: [1] });
const line = (at: number, text: string, complete = true): Output["lines"][number] => [1000 * at, text, false, complete];

async function texts(log: MergedLog, now = 0) {
  while (await log.step(now, 1000));
  return log.lines.map(({ text }) => text);
}

test("the lines of many logs come in the order of time", async () => {
  const names = Array.from({ length: 450 }, (_, index) => `n${index}`);
  const logs = Object.fromEntries(
    names.map((name, index) => [`${name}:1`, [0, 1, 2].map((k) => line(index + 450 * k, String(index + 450 * k)))]),
  );
  const log = new MergedLog(reader(logs));
  log.track(names.map((name) => action(name)));
  expect(await texts(log)).toEqual(Array.from({ length: 1350 }, (_, index) => String(index)));
  expect([log.unread, await log.step(1e9, 1000)]).toEqual([0, false]);
});

test("a progress bar is one line, and colours are not text", async () => {
  const bar = [line(1, "10%\r", false), line(2, "20%", false), line(3, "\r\x1b[K100%\r", false), line(4, "")];
  const log = new MergedLog(reader({ "a:1": [...bar, line(5, "\x1b[31mred\x1b[0m\r")] }));
  log.track([action("a")]);
  expect(await texts(log)).toEqual(["100%", "red"]);
  expect(log.lines[1]?.styled).toBe("\x1b[31mred\x1b[0m");
});

test("a running attempt is read again, also once after its end", async () => {
  const logs = { "a:1": [line(1, "one")] };
  const log = new MergedLog(reader(logs));
  log.track([action("a", null)]);
  expect(await texts(log)).toEqual(["one"]);
  logs["a:1"].push(line(2, "last"));
  log.track([action("a")]);
  expect(await texts(log, 1000)).toEqual(["one", "last"]);
  expect(await log.step(1e9, 1000)).toBe(false);
});

test("no part of a long line is dropped", async () => {
  const pieces = Array.from({ length: 10 }, (_, index) => String(index).repeat(16_384));
  const log = new MergedLog(reader({ "a:1": pieces.map((piece, index) => line(index, piece, index === 9)) }));
  log.track([action("a")]);
  expect((await texts(log)).map(({ length }) => length)).toEqual([4001, 4001, 4001]);
  expect(log.lines.map(({ whole }) => whole).join("")).toBe(pieces.join(""));
});
