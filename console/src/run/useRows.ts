import { useCallback, useMemo, useState } from "react";
import { flatten, withAncestors, type Node, type Tree } from "./tree";

/** Larger groups start collapsed, unless there is nothing else to see. */
const OPEN_GROUP = 12;

/** The visible rows of the tree. Selecting an action expands its ancestors. */
export function useRows(tree: Tree, selected: string, matches?: Set<Node>) {
  const [toggled, setToggled] = useState(new Map<string, boolean>());
  const [revealed, setRevealed] = useState("");
  const target = tree.nodes.get(selected);
  if (target && revealed !== selected) {
    setRevealed(selected);
    setToggled(new Map([...toggled, ...[...withAncestors([target.parent])].map(({ id }) => [id, true] as const)]));
  }
  const rows = useMemo(() => {
    const startsOpen = (node: Node) =>
      !!matches ||
      !!node.action ||
      node.children.length <= OPEN_GROUP ||
      tree.root.children.every((only) => only === node);
    return flatten(tree.root, (node) => toggled.get(node.id) ?? startsOpen(node), matches);
  }, [tree, toggled, matches]);
  const setOpen = useCallback((id: string, open: boolean) => setToggled((old) => new Map(old).set(id, open)), []);
  return { rows, setOpen };
}
