import type { Action } from "../api/types";
import { PHASES, type Phase } from "../lib/phases";

/** This many calls of one task by one parent are a fan-out. */
export const FAN_OUT = 5;

/** An action, or without one, a group of sibling actions. */
export interface Node {
  id: string;
  name: string;
  /** Such as `#3`, which follows the name. */
  suffix?: string;
  phase: Phase;
  start: number;
  /** Infinity until it ends. */
  end: number;
  action?: Action;
  parent?: Node;
  children: Node[];
}

export interface Tree {
  root: Node;
  nodes: Map<string, Node>;
}

export function buildTree(actions: Iterable<Action>): Tree | undefined {
  const nodes = new Map<string, Node>();
  let root: Node | undefined;
  for (const action of actions) {
    const { id, name, start, end } = action;
    const phase = action.suspended ? "suspended" : action.phase;
    const node: Node = { id, name, phase, start, end: end ?? Infinity, action, parent: undefined, children: [] };
    nodes.set(id, node);
    if (!action.parent) root = node;
  }
  if (!root) return undefined;
  for (const node of nodes.values()) {
    if (node === root) continue;
    node.parent = nodes.get(node.action?.parent ?? "") ?? root;
    node.parent.children.push(node);
  }
  for (const node of nodes.values()) {
    if (!node.action || !node.children.length) continue;
    numberCalls(node.children);
    node.children = grouped(node);
    for (const child of node.children) nodes.set(child.id, child);
  }
  return { root, nodes };
}

const byStart = (a: Node, b: Node) => a.start - b.start;

function grouped(parent: Node): Node[] {
  const alike = Map.groupBy(parent.children.sort(byStart), (child) => child.action?.group || child.name);
  const nodes = [...alike].flatMap(([name, members]) =>
    members.length >= FAN_OUT || members[0]?.action?.group ? group(parent, name, members) : members,
  );
  return inCallOrder(nodes.sort(byStart));
}

/** The numbered calls of each task trade places, because a call with small inputs reaches the server sooner. */
function inCallOrder(nodes: Node[]): Node[] {
  const number = (node: Node) => node.action?.number ?? 0;
  const lastFirst = nodes.filter(number).sort((a, b) => number(a) - number(b));
  const calls = Map.groupBy(lastFirst.reverse(), (node) => node.name);
  return nodes.map((node) => (number(node) ? (calls.get(node.name)?.pop() ?? node) : node));
}

/** The name of a task that its parent called more than once has the call's number, as in the terminal. */
function numberCalls(siblings: Node[]) {
  for (const calls of Map.groupBy(siblings, (node) => node.name).values()) {
    for (const node of calls) {
      const number = node.action?.number;
      if (number && (calls.length > 1 || number > 1)) node.suffix = `#${number}`;
    }
  }
}

function group(parent: Node, name: string, children: Node[]): Node {
  const node: Node = {
    id: `${parent.id}/${name}`,
    name,
    phase: countPhases(children)[0]?.[0] ?? "unknown",
    start: children[0]?.start ?? 0,
    end: children.reduce((end, child) => Math.max(end, child.end), 0),
    parent,
    children: inCallOrder(children),
  };
  for (const child of children) child.parent = node;
  return node;
}

export function countPhases(items: Iterable<{ phase: Phase }>): [Phase, number][] {
  const counts = new Map<Phase, number>(PHASES.map((phase) => [phase, 0]));
  for (const { phase } of items) counts.set(phase, (counts.get(phase) ?? 0) + 1);
  return [...counts].filter(([, count]) => count > 0);
}

export function withAncestors(nodes: Iterable<Node | undefined>): Set<Node> {
  const found = new Set<Node>();
  for (let node of nodes) {
    for (; node && !found.has(node); node = node.parent) found.add(node);
  }
  return found;
}

export interface Row {
  node: Node;
  depth: number;
  open: boolean;
}

export function flatten(root: Node, isOpen: (node: Node) => boolean, only?: Set<Node>): Row[] {
  const rows: Row[] = [];
  function visit(node: Node, depth: number) {
    if (only && !only.has(node)) return;
    const open = node.children.length > 0 && isOpen(node);
    rows.push({ node, depth, open });
    if (open) for (const child of node.children) visit(child, depth + 1);
  }
  visit(root, 0);
  return rows;
}
