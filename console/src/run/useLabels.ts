import { useDebouncedValue } from "@mantine/hooks";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { useMemo } from "react";
import { get } from "../api/http";
import { resourceUrl } from "../api/queries";
import type { Resources } from "../api/types";
import { useNamed } from "../lib/location";
import { labelsOf, sample, type Inputs } from "./labels";
import type { Node, Tree } from "./tree";

const PER_REQUEST = 100;
const SAMPLE = 4;
const SCROLL_PAUSE_MS = 100;
const RETRY_MS = 5000;

const byName = new WeakMap<Node, Map<string, Node[]>>();

/** The calls of the same task by the same parent. */
function family(node?: Node): Node[] {
  if (!node?.action || !node.parent) return [];
  const calls = byName.get(node.parent) ?? Map.groupBy(node.parent.children, (each) => (each.action ? each.name : ""));
  byName.set(node.parent, calls);
  return calls.get(node.name) ?? [];
}

/** Labels by action. It loads the inputs of only the shown rows and of a few of their siblings. */
export function useLabels(tree: Tree, shown: Node[]): Map<string, string> {
  const run = useNamed();
  const repeated = shown.filter((node) => family(node).length > 1);
  const siblings = [...new Set(repeated.map(family))].flatMap((calls) => sample(calls, SAMPLE));
  const ids = [...new Set([...repeated, ...siblings])].map(({ id }) => id);
  const [wanted] = useDebouncedValue(ids.sort().join(), SCROLL_PAUSE_MS);
  const { data } = useQuery({
    queryKey: ["inputs", run, wanted],
    async queryFn({ signal }) {
      const found: [string, Inputs][] = [];
      for (const rest = wanted.split(","); rest.length;) {
        const url = resourceUrl(run, "inputs", { run: run.name, actions: rest.splice(0, PER_REQUEST).join() });
        found.push(...Object.entries(await get<Resources["inputs"]>(url, signal)));
      }
      return found;
    },
    enabled: !!wanted,
    placeholderData: keepPreviousData,
    staleTime: Infinity,
    refetchInterval: ({ state }) => !!state.error && RETRY_MS,
  });
  return useMemo(() => {
    const labels = new Map<string, string>();
    for (const calls of Map.groupBy(data ?? [], ([id]) => family(tree.nodes.get(id))).values()) {
      const texts = labelsOf(calls.map(([, inputs]) => inputs));
      calls.forEach(([id], index) => labels.set(id, texts[index] ?? ""));
    }
    return labels;
  }, [data, tree]);
}
