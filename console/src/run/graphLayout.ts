import dagre from "@dagrejs/dagre";
import { predecessors } from "./analysis";
import { FAN_OUT, type Node } from "./tree";

export const MAX_NODES = 200;
const MAX_INCOMING = 12;
export const NODE_SIZE = { width: 190, height: 54 };

/** Lays out the upper levels of the tree, with each fan-out as one node. */
export function layOut(root: Node, matches?: Set<Node>) {
  const nodes = [root];
  const edges: { from: Node; to: Node }[] = [];
  let truncated = false;
  for (const parent of nodes) {
    const open = parent.action ?? parent.children.length < FAN_OUT;
    const children = open ? parent.children.filter((child) => matches?.has(child) ?? true) : [];
    const shown = children.slice(0, MAX_NODES - nodes.length);
    truncated ||= shown.length < children.length;
    nodes.push(...shown);
    for (const to of shown) {
      const before = predecessors(to, shown).slice(-MAX_INCOMING);
      edges.push(...(before.length ? before : [parent]).map((from) => ({ from, to })));
    }
  }
  const graph = new dagre.graphlib.Graph();
  graph.setGraph({ nodesep: 24, ranksep: 44 });
  const placed = nodes.map((node) => ({ node, center: { ...NODE_SIZE, x: 0, y: 0 } }));
  for (const { node, center } of placed) graph.setNode(node.id, center);
  for (const { from, to } of edges) graph.setEdge(from.id, to.id, {});
  dagre.layout(graph);
  return { placed, edges, truncated };
}
