import { Button, Group, Loader, NativeSelect, Tabs } from "@mantine/core";
import { lazy, Suspense, useMemo } from "react";
import type { Params } from "../api/http";
import { contains, errorText, plural } from "../lib/format";
import { useUrlState } from "../lib/location";
import { PHASES, phaseWords } from "../lib/phases";
import { RunLog } from "../logs/RunLog";
import { SearchBox } from "../ui/SearchBox";
import { Loaded, Loading } from "../ui/states";
import { criticalPath } from "./analysis";
import { Failures, useFailures } from "./Failures";
import { Timeline } from "./Timeline";
import { countPhases, withAncestors, type Node, type Tree } from "./tree";
import { useInputSearch } from "./useInputSearch";

const Graph = lazy(() => import("./Graph"));
const Code = lazy(() => import("../code/Code"));

export function Explorer({ tree, loading }: { tree: Tree; loading: boolean }) {
  const [{ view, q, show, error }, update] = useUrlState();
  const filter = [...PHASES, "critical"].find((each) => each === show) ?? "";
  const actions = useMemo(() => [...tree.nodes.values()].filter((node) => node.action), [tree]);
  const counts = useMemo(() => new Map(countPhases(actions)), [actions]);
  const critical = useMemo(() => (loading ? new Set<Node>() : criticalPath(tree.root)), [tree, loading]);
  const live = tree.root.end === Infinity;
  const byInput = useInputSearch(q?.trim() ?? "", live);
  const failures = useFailures(view === "failures" || !!error, live);
  const group = failures.data?.groups.find(({ key }) => key === error);
  const matches = useMemo(() => {
    if (!q && !filter && !group) return undefined;
    const candidates = group?.actions.flatMap((id) => tree.nodes.get(id) ?? []) ?? actions;
    const passes = (node: Node) => (filter === "critical" ? critical.has(node) : !filter || node.phase === filter);
    const found = (node: Node) =>
      byInput.ids.has(node.id) || contains(`${node.name} ${node.id} ${node.action?.group ?? ""}`, q);
    return withAncestors(candidates.filter((node) => passes(node) && found(node)));
  }, [tree, actions, critical, q, filter, group, byInput.ids]);
  const narrow = (by: Params) => update({ ...by, view: view === "failures" ? "" : view });
  const listsActions = view !== "log" && view !== "code";
  const options = [
    { value: "", label: plural(actions.length, "action") },
    ...PHASES.filter((phase) => counts.has(phase) || phase === filter).map((value) => ({
      value,
      label: `${(counts.get(value) ?? 0).toLocaleString()} ${phaseWords(value)}`,
    })),
    { value: "critical", label: "Critical path" },
  ];
  return (
    <Tabs
      id="explorer"
      className="card pane"
      variant="pills"
      value={["graph", "failures", "log", "code"].includes(view ?? "") ? view : "timeline"}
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
          <Tabs.Tab py={8} value="log">
            Run log
          </Tabs.Tab>
          <Tabs.Tab py={8} value="code">
            Code
          </Tabs.Tab>
          {(counts.has("failed") || counts.has("timed-out") || view === "failures") && (
            <Tabs.Tab py={8} value="failures">
              Failures
            </Tabs.Tab>
          )}
        </Tabs.List>
        {loading && <Loader size="xs" role="img" aria-label="Loading more actions" />}
        {listsActions && (
          <>
            <SearchBox
              label="Find actions"
              placeholder="Task or input=value"
              value={q}
              onChange={(text) => narrow({ q: text })}
            />
            <NativeSelect
              aria-label="Show"
              data={options}
              value={filter}
              onChange={({ target }) => narrow({ show: target.value })}
            />
          </>
        )}
      </Group>
      {listsActions && byInput.note && (
        <Group className="dim" px="sm" pb="xs">
          {byInput.note}
        </Group>
      )}
      {group && listsActions && view !== "failures" && (
        <Group px="sm" pb="xs" wrap="nowrap" justify="space-between">
          <span className="dim truncate">Errors like {errorText(group)}</span>
          <Button size="compact-xs" flex="none" variant="default" onClick={() => update({ error: "" }, "push")}>
            Show all
          </Button>
        </Group>
      )}
      <Tabs.Panel value="failures" className="action-tab" pt={0}>
        <Loaded query={failures}>{(data) => <Failures {...data} />}</Loaded>
      </Tabs.Panel>
      <Tabs.Panel value="timeline" className="pane">
        <Timeline
          key={`${filter} ${q ?? ""}`}
          tree={tree}
          critical={critical}
          matches={matches}
          searching={byInput.searching}
        />
      </Tabs.Panel>
      <Tabs.Panel value="graph" className="pane">
        <Suspense fallback={<Loading />}>
          <Graph tree={tree} critical={critical} matches={matches} />
        </Suspense>
      </Tabs.Panel>
      <Tabs.Panel value="log" className="pane">
        <RunLog tree={tree} loading={loading} />
      </Tabs.Panel>
      <Tabs.Panel value="code" className="pane">
        <Suspense fallback={<Loading />}>
          <Code tree={tree} />
        </Suspense>
      </Tabs.Panel>
    </Tabs>
  );
}
