import { Group, Loader, NativeSelect, Tabs } from "@mantine/core";
import { lazy, Suspense, useMemo } from "react";
import { contains, plural } from "../lib/format";
import { useUrlState } from "../lib/location";
import { PHASES } from "../lib/phases";
import { SearchBox } from "../ui/SearchBox";
import { Loading } from "../ui/states";
import { criticalPath } from "./analysis";
import { Timeline } from "./Timeline";
import { countPhases, withAncestors, type Node, type Tree } from "./tree";

const Graph = lazy(() => import("./Graph"));

export function Explorer({ tree, loading }: { tree: Tree; loading: boolean }) {
  const [{ view, q, show }, update] = useUrlState();
  const filter = [...PHASES, "critical"].find((each) => each === show) ?? "";
  const actions = useMemo(() => [...tree.nodes.values()].filter((node) => node.action), [tree]);
  const counts = useMemo(() => new Map(countPhases(actions)), [actions]);
  const critical = useMemo(() => (loading ? new Set<Node>() : criticalPath(tree.root)), [tree, loading]);
  const matches = useMemo(() => {
    if (!q && !filter) return undefined;
    const passes = (node: Node) => (filter === "critical" ? critical.has(node) : !filter || node.phase === filter);
    return withAncestors(
      actions.filter((node) => passes(node) && contains(`${node.name} ${node.id} ${node.action?.group ?? ""}`, q)),
    );
  }, [actions, critical, q, filter]);
  const options = [
    { value: "", label: plural(actions.length, "action") },
    ...PHASES.filter((phase) => counts.has(phase) || phase === filter).map((value) => ({
      value,
      label: `${(counts.get(value) ?? 0).toLocaleString()} ${value}`,
    })),
    { value: "critical", label: "Critical path" },
  ];
  return (
    <Tabs
      className="card pane"
      variant="pills"
      value={view === "graph" ? view : "timeline"}
      onChange={(value) => update({ view: value ?? "" })}
    >
      <Group gap="xs" p="xs">
        <Tabs.List mr="auto">
          <Tabs.Tab py={8} value="timeline">
            Timeline
          </Tabs.Tab>
          <Tabs.Tab py={8} value="graph">
            Graph
          </Tabs.Tab>
        </Tabs.List>
        {loading && <Loader size="xs" role="img" aria-label="Loading more actions" />}
        <SearchBox label="Find actions" value={q} onChange={(text) => update({ q: text })} />
        <NativeSelect
          aria-label="Show"
          data={options}
          value={filter}
          onChange={({ target }) => update({ show: target.value })}
        />
      </Group>
      <Tabs.Panel value="timeline" className="pane">
        <Timeline key={`${filter} ${q ?? ""}`} tree={tree} critical={critical} matches={matches} />
      </Tabs.Panel>
      <Tabs.Panel value="graph" className="pane">
        <Suspense fallback={<Loading />}>
          <Graph tree={tree} critical={critical} matches={matches} />
        </Suspense>
      </Tabs.Panel>
    </Tabs>
  );
}
