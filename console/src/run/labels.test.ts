import { expect, test } from "vitest";
import { labelsOf, sample } from "./labels";

test("a label has the inputs that differ, the most telling first", () => {
  const calls = [0, 1, 2].map((i) => ({ table: "orders", even: String(i % 2 === 0), i: String(i) }));
  expect(labelsOf([...calls, {}])).toEqual(["i=0 even=true", "i=1 even=false", "i=2 even=true", ""]);
});

test("a long value is cut down to the words that differ", () => {
  const path = (region: string) => `s3://company-datalake/events/region=${region}/year=2026/month=01/part-0.parquet`;
  expect(labelsOf(["eu-west", "eu-east"].map((region) => ({ path: path(region) })))).toEqual([
    "path=…region=eu-west…",
    "path=…region=eu-east…",
  ]);
  const text = "word ".repeat(20);
  expect(labelsOf([{ text }, { text: `${text}more` }])).toEqual(["text=…word ", "text=…word more"]);
  expect(labelsOf([{ text: "a".repeat(99) }, { text: "😀".repeat(99) }])[1]).toBe(
    `text=${"😀".repeat(20)}…${"😀".repeat(20)}`,
  );
});

test("a sample spans the whole fan-out", () => {
  expect(sample([...Array(101).keys()], 2)).toEqual([0, 1, 50, 100]);
  expect(sample([7], 4)).toEqual([7]);
});
