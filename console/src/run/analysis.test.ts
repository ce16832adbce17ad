import { assert, expect, test } from "vitest";
import type { Action } from "../api/types";
import { criticalPath, firstFailure, predecessors } from "./analysis";
import { buildTree, flatten, type Node } from "./tree";

const DEFAULTS = { parent: "a0", group: "", phase: "succeeded", attempts: 1, cached: false } as const;

function run(...calls: [id: string, start: number, end: number | null, more?: Partial<Action>][]) {
  calls.push(["a0", 0, 100, { parent: "" }]);
  const tree = buildTree(
    calls.map(([id, start, end, more]) => ({ ...DEFAULTS, id, name: id, start, end, spans: [], ...more })),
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
