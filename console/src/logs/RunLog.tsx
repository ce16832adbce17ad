import { Group, NativeSelect, UnstyledButton } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useEffect, useMemo, useRef, useState } from "react";
import { get } from "../api/http";
import { LIVE_MS, resourceUrl } from "../api/queries";
import type { Resources } from "../api/types";
import { plural, visible } from "../lib/format";
import { useNamed, useUrlState } from "../lib/location";
import type { Tree } from "../run/tree";
import { SearchBox } from "../ui/SearchBox";
import { Loaded } from "../ui/states";
import { LogLines, type Hit } from "./LogLines";
import { MergedLog, type MergedLine } from "./merging";

const REQUEST_GAP_MS = 20;

interface Props {
  tree: Tree;
  /** More actions will arrive. */
  loading: boolean;
}

/** The output of all tasks, from the route that the terminal follows. The browser merges and searches it. */
export function RunLog({ tree, loading }: Props) {
  const [{ find = "", task = "" }, update] = useUrlState();
  const tasks = useMemo(() => {
    const names = [...tree.nodes.values()].flatMap(({ action }) => (action?.logs.length ? action.name : []));
    return [...new Set([...names, ...(task ? [task] : [])])].map((value) => ({ value, label: visible(value) }));
  }, [tree, task]);
  return (
    <>
      <Group px="xs" pb="xs" gap="xs">
        <SearchBox label="Search the run's log" value={find} onChange={(text) => update({ find: text })} />
        <NativeSelect
          aria-label="Task"
          maw={220}
          data={[{ value: "", label: "All tasks" }, ...tasks]}
          value={task}
          onChange={({ target }) => update({ task: target.value })}
        />
      </Group>
      <Lines key={task} tree={tree} loading={loading} task={task} search={find} />
    </>
  );
}

function useMergedLog(tree: Tree, task: string) {
  const run = useNamed();
  const [log] = useState(
    () => new MergedLog((logs) => get<Resources["output"]>(resourceUrl(run, "output", { run: run.name, logs }))),
  );
  const [id] = useState(Math.random);
  const actions = useMemo(
    () => [...tree.nodes.values()].flatMap(({ action }) => (action && (!task || action.name === task) ? action : [])),
    [tree, task],
  );
  const latest = useRef(actions);
  useEffect(() => void (latest.current = actions), [actions]);
  return useQuery({
    queryKey: ["run-log", id],
    gcTime: 0,
    structuralSharing: false,
    async queryFn() {
      log.track(latest.current);
      await log.step(Date.now(), LIVE_MS);
      return { lines: log.lines, full: log.full, unread: log.full ? 0 : log.unread, of: latest.current };
    },
    refetchInterval({ state: { data, error } }) {
      if (error) return LIVE_MS;
      if (data?.unread || data?.of !== actions) return REQUEST_GAP_MS;
      return actions.some(({ end }) => end === null) && LIVE_MS / 2;
    },
    select: (data) => ({ ...data, current: data.of === actions }),
  });
}

function Lines({ tree, loading, task, search }: Props & { task: string; search: string }) {
  const [, update] = useUrlState();
  const live = tree.root.end === Infinity;
  const [pinned, setPinned] = useState(live);
  const [hit, setHit] = useState<Hit<MergedLine>>();
  const query = useMergedLog(tree, task);
  const { lines: all, full, unread, current } = query.data ?? {};
  const lines = useMemo(() => {
    const wanted = search.toLowerCase();
    return (wanted ? all?.filter(({ text, whole = text }) => whole.toLowerCase().includes(wanted)) : all) ?? [];
  }, [all, search]);
  const reading = !!unread || loading || (!live && !current);
  function showInContext(line: MergedLine) {
    setHit({ line, search });
    setPinned(false);
    update({ find: "" }, "push");
  }
  function source({ action, attempt }: MergedLine) {
    const node = tree.nodes.get(action);
    const name = visible(`${node?.name ?? action}${node?.suffix ?? ""}${attempt > 1 ? ` (attempt ${attempt})` : ""}`);
    return (
      <UnstyledButton className="truncate" title={name} onClick={() => update({ i: action, attempt }, "push")}>
        {name}
      </UnstyledButton>
    );
  }
  return (
    <Loaded query={query}>
      {() => (
        <>
          <LogLines
            key={search}
            label="Log of the run"
            lines={lines}
            search={search}
            pinned={pinned && live}
            onPin={setPinned}
            onJump={showInContext}
            hit={search ? undefined : hit}
            source={source}
            empty={reading ? "Reading…" : undefined}
          />
          <Group p="xs" className="dim">
            {plural(lines.length, "line")}
            {reading && !full && ", still reading"}
            {live && pinned && !full && ", following"}
            {full && ". The log goes on, and is too long for this view: choose a task, or open an action's log."}
          </Group>
        </>
      )}
    </Loaded>
  );
}
