import { assert, expect, test } from "vitest";
import type { Action } from "../api/types";
import { criticalPath, firstFailure, predecessors } from "./analysis";
import { buildTree, flatten, type Node } from "./tree";

const DEFAULTS = { parent: "a0", group: "", number: null, phase: "succeeded", attempts: 1, cached: false } as const;

function run(...calls: [id: string, start: number, end: number | null, more?: Partial<Action>][]) {
  calls.push(["a0", 0, 100, { parent: "" }]);
  const tree = buildTree(
    calls.map(([id, start, end, more]) => ({
      ...DEFAULTS,
      id,
      name: id,
      start,
      end,
      spans: [],
      logs: [],
      suspended: false,
      ...more,
    })),
  );
  assert(tree);
  return tree;
}

const ids = (nodes: Iterable<Node>) =>
  [...nodes]
    .map((node) => node.id)
    .sort()
    .join(" ");
const diamond = run(["load", 1, 10], ["fast", 11, 20], ["slow", 11, 50], ["join", 50, null]).root;

test("the critical path takes the slower branch", () => {
  expect(ids(criticalPath(diamond))).toBe("a0 join load slow");
});

test("edges skip what is already implied", () => {
  expect(diamond.children.map((node) => ids(predecessors(node, diamond.children)))).toEqual([
    "",
    "load",
    "load",
    "fast slow",
  ]);
});

test("a group is one row with its worst phase, and its straggler is critical", () => {
  const { root } = run(["x", 1, 9, { group: "map" }], ["y", 2, 3, { group: "map", phase: "failed" }]);
  expect(flatten(root, (node) => !!node.action).map(({ node }) => node.phase)).toEqual(["succeeded", "failed"]);
  expect(ids(criticalPath(root))).toBe("a0 a0/map x");
});

test("the first failure is the cause, not its parent", () => {
  const phase = "failed";
  expect(
    firstFailure(
      run(["late", 1, 30, { phase }], ["outer", 2, 9, { phase }], ["cause", 3, 9, { phase, parent: "outer" }]),
    )?.id,
  ).toBe("cause");
});

const titles = (nodes: Node[]) => nodes.map((node) => node.name + (node.suffix ?? "")).join(" ");

test("the calls of a task are listed by their numbers, between the other calls", () => {
  const { root } = run(
    ["load", 1, 2, { number: 1 }],
    ["b", 3, 9, { name: "fit", number: 2 }],
    ["a", 4, 9, { name: "fit", number: 1 }],
    ["save", 10, 11, { number: 1 }],
  );
  expect(titles(root.children)).toBe("load fit#1 fit#2 save");
});

test("a fan-out is listed by its numbers, and begins with its earliest call", () => {
  const calls = [5, 1, 4, 3, 2].map((number, at): Parameters<typeof run>[0] => [
    `c${number}`,
    at + 1,
    9,
    { name: "fit", number },
  ]);
  const [fanOut] = run(...calls).root.children;
  expect([fanOut?.start, titles(fanOut?.children ?? [])]).toEqual([1, "fit#1 fit#2 fit#3 fit#4 fit#5"]);
});

test("calls without numbers stay in the order of their starts", () => {
  const { root } = run(["b", 1, 9, { name: "fit" }], ["a", 2, 9, { name: "fit" }]);
  expect([titles(root.children), root.children[0]?.id]).toEqual(["fit fit", "b"]);
});
