import "./timeline.css";
import { Button, Text } from "@mantine/core";
import { useElementSize, useMergedRef } from "@mantine/hooks";
import { useVirtualizer } from "@tanstack/react-virtual";
import { useCallback, useEffect, useMemo, useRef, useState, type KeyboardEvent } from "react";
import { useUrlState } from "../lib/location";
import { useNow } from "../ui/Elapsed";
import { Axis, Legend } from "./TimelineGuides";
import { ROW_HEIGHT, TimelineRow } from "./TimelineRow";
import type { Node, Row, Tree } from "./tree";
import { useLabels } from "./useLabels";
import { useRows } from "./useRows";
import { useSelected } from "./useSelected";

export interface ViewProps {
  tree: Tree;
  critical: Set<Node>;
  matches?: Set<Node>;
}

export function Timeline({ tree, critical, matches, searching }: ViewProps & { searching: boolean }) {
  const [selected, select] = useSelected();
  const { rows, setOpen } = useRows(tree, selected, matches);
  const [focused, setFocused] = useState(selected);
  const index = useMemo(() => rows.findIndex(({ node }) => node.id === focused), [rows, focused]);
  const scroller = useRef<HTMLDivElement>(null);
  const size = useElementSize<HTMLDivElement>();
  const scrollerRef = useMergedRef(scroller, size.ref);
  const list = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 5,
  });
  const items = list.getVirtualItems();
  const labels = useLabels(
    tree,
    items.flatMap((item) => rows[item.index]?.node ?? []),
  );
  const [{ zoom = "" }, update] = useUrlState();
  const zoomed = tree.nodes.get(zoom);
  const now = useNow(tree.root.end === Infinity);
  const { start, end } = zoomed ?? tree.root;
  const until = Math.max(start + 1, end === Infinity ? now : end);

  useEffect(() => setFocused(selected), [selected]);
  // Scroll when the focus moves or a banner takes some of the height, but not when live updates shift the focused row.
  const target = `${focused} ${size.height}`;
  const scrolledTo = useRef("");
  useEffect(() => {
    if (index < 0 || scrolledTo.current === target) return;
    scrolledTo.current = target;
    list.scrollToIndex(index);
  }, [target, index, list]);

  const activate = useCallback(
    ({ node, open }: Row) => {
      setFocused(node.id);
      if (node.action) select(node.id);
      else setOpen(node.id, !open);
    },
    [select, setOpen],
  );

  function onKeyDown(event: KeyboardEvent) {
    const row = rows[Math.max(index, 0)];
    if (!row || event.altKey || event.metaKey) return;
    const focus = (node = row.node) => setFocused(node.id);
    const keys: Partial<Record<string, () => void>> = {
      ArrowDown: () => focus(rows[index + 1]?.node),
      ArrowUp: () => focus(rows[index - 1]?.node),
      ArrowRight: () => (row.open ? focus(rows[index + 1]?.node) : setOpen(row.node.id, true)),
      ArrowLeft: () => (row.open ? setOpen(row.node.id, false) : focus(row.node.parent)),
      Home: () => focus(tree.root),
      End: () => focus(rows.at(-1)?.node),
      Enter: () => activate(row),
      " ": () => activate(row),
    };
    if (event.key in keys) event.preventDefault();
    keys[event.key]?.();
  }

  if (!rows.length)
    return (
      <Text c="dimmed" ta="center" p="xl">
        {searching ? "Searching…" : "No actions match."}
      </Text>
    );
  return (
    <>
      <Axis from={start - tree.root.start} until={until - tree.root.start}>
        {(zoomed ?? focused !== tree.root.id) && (
          <Button size="compact-xs" variant="default" onClick={() => update({ zoom: zoomed ? "" : focused })}>
            {zoomed ? "Reset zoom" : "Zoom to row"}
          </Button>
        )}
      </Axis>
      <div
        ref={scrollerRef}
        className="timeline"
        role="tree"
        aria-label="Actions"
        tabIndex={0}
        onKeyDown={onKeyDown}
        aria-activedescendant={items.some((item) => item.index === index) ? `row-${index}` : undefined}
      >
        <div style={{ height: list.getTotalSize() }}>
          {items.map(({ index: at }) => {
            const row = rows[at];
            return (
              row && (
                <TimelineRow
                  key={row.node.id}
                  row={row}
                  label={labels.get(row.node.id)}
                  index={at}
                  from={start}
                  until={until}
                  now={row.node.end === Infinity ? now : 0}
                  selected={row.node.id === selected}
                  focused={at === index}
                  critical={critical.has(row.node)}
                  onActivate={activate}
                  onToggle={setOpen}
                />
              )
            );
          })}
        </div>
      </div>
      <Legend />
    </>
  );
}
