/** Flyte records who called whom, but no data dependencies. Order among siblings is inferred from their times. */
import { isFailure } from "../lib/phases";
import { withAncestors, type Node, type Tree } from "./tree";

const calls = (node: Node) => node.children.flatMap((child) => (child.action ? child : child.children));

/** At each level: the call that ended last, the one that ended last before that one began, and so on. */
export function criticalPath(root: Node): Set<Node> {
  const path = [root];
  for (const node of path) {
    let limit = Infinity;
    for (const call of calls(node).sort((a, b) => b.end - a.end || 0)) {
      if (call.end > limit) continue;
      path.push(call);
      limit = call.start;
    }
  }
  return withAncestors(path);
}

/** The earliest failure that no failed descendant explains. */
export function firstFailure({ nodes }: Tree): Node | undefined {
  const failed = [...nodes.values()].filter((node) => node.action && isFailure(node.phase));
  const explained = withAncestors(failed.map((node) => node.parent));
  return failed.filter((node) => !explained.has(node)).sort((a, b) => a.end - b.end)[0];
}

/** The siblings that ended before `node` began, with no other sibling entirely in between. */
export function predecessors(node: Node, siblings: Node[]): Node[] {
  const done = siblings.filter((other) => other.end <= node.start && other.start < node.start);
  const latest = Math.max(...done.map((other) => other.start));
  return done.filter((other) => other.end > latest || other.start === latest);
}
