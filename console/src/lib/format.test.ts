import { expect, test } from "vitest";
import { dateTime, relative, withoutRepeatedMessage } from "./format";

test("near times are relative and distant ones are dates", () => {
  const now = Date.parse("2030-01-31T09:00:00Z");
  const shown = [-59, 10, -90, 7200, -3 * 86_400].map((seconds) => relative(now + 1000 * seconds, now));
  expect(shown).toEqual(["just now", "just now", "1 min ago", "in 2 h", "3 d ago"]);
  expect(relative(now - 30 * 86_400_000, now)).toBe(dateTime(now - 30 * 86_400_000));
});

test("a message is dropped only if its traceback repeats it", () => {
  const traceback = "Traceback (most recent call last):\n  File x\nValueError: bad";
  expect(withoutRepeatedMessage(`bad\n\n${traceback}`)).toBe(traceback);
  for (const text of [`out of memory\n\n${traceback}`, "bad"]) expect(withoutRepeatedMessage(text)).toBe(text);
});
