import "./logs.css";
import { Highlight, Text, UnstyledButton } from "@mantine/core";
import { useVirtualizer } from "@tanstack/react-virtual";
import { useEffect, useLayoutEffect, useMemo, useRef, type ReactNode, type UIEvent } from "react";
import type { AppLogLine } from "../api/types";
import { clock, visible } from "../lib/format";
import { Ansi } from "./Ansi";
import { excerpt } from "./excerpt";

type LogLine = Omit<AppLogLine, "replica" | "at"> & { at: string | number; whole?: string };

/** A line that a search found, now among its neighbours. */
export interface Hit<T> {
  line: T;
  search: string;
}

const LINE_HEIGHT = 20;

interface Props<T> {
  lines: T[];
  search: string;
  /** Keeps the last line in view. Scrolling up turns this off, and scrolling to the end turns it on. */
  pinned: boolean;
  onPin: (pinned: boolean) => void;
  onJump?: (line: T) => void;
  hit?: Hit<T>;
  /** Where each line comes from, in a log of several. */
  source?: (line: T) => ReactNode;
  label?: string;
  empty?: string;
}

export function LogLines<T extends LogLine>(props: Props<T>) {
  const { lines, search, pinned, onPin, onJump, hit, source, label = "Log", empty } = props;
  const scroller = useRef<HTMLDivElement>(null);
  const lastTop = useRef(0);
  const list = useVirtualizer({
    count: lines.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => LINE_HEIGHT,
    overscan: 10,
  });
  const height = list.getTotalSize();
  useLayoutEffect(() => {
    if (!pinned || !scroller.current) return;
    scroller.current.scrollTop = height;
    lastTop.current = scroller.current.scrollTop;
  }, [pinned, height, lines]);
  const hitIndex = useMemo(() => (hit ? lines.indexOf(hit.line) : -1), [lines, hit]);
  useEffect(() => {
    if (hitIndex >= 0) list.scrollToIndex(hitIndex, { align: "center" });
  }, [hitIndex, list]);

  function onScroll({ currentTarget: { scrollTop, scrollHeight, clientHeight } }: UIEvent) {
    if (scrollHeight - scrollTop - clientHeight < 2) onPin(true);
    else if (scrollTop < lastTop.current) onPin(false);
    lastTop.current = scrollTop;
  }

  return (
    <div
      ref={scroller}
      className="log"
      role="log"
      aria-label={label}
      data-merged={!!source}
      aria-live="off"
      tabIndex={0}
      onScroll={onScroll}
    >
      {!lines.length && (
        <Text c="dimmed" p="md">
          {empty ?? (search ? "No lines match." : "No output.")}
        </Text>
      )}
      <div style={{ height }}>
        {list.getVirtualItems().map(({ index, start }) => {
          const line = lines[index];
          const wanted = hit && index === hitIndex ? hit.search : search;
          return (
            line && (
              <div
                key={index}
                ref={list.measureElement}
                data-index={index}
                data-system={line.system}
                aria-current={index === hitIndex || undefined}
                style={{ top: start }}
              >
                {search && onJump ? (
                  <UnstyledButton title="Show in context" onClick={() => onJump(line)}>
                    {clock(line.at)}
                  </UnstyledButton>
                ) : (
                  <time title={new Date(line.at).toISOString()}>{clock(line.at)}</time>
                )}
                {source?.(line)}
                {wanted ? (
                  <Highlight inherit highlight={wanted}>
                    {visible(line.whole ? excerpt(line.whole, wanted) : line.text)}
                  </Highlight>
                ) : (
                  <span>{line.styled ? <Ansi text={line.styled} /> : visible(line.text)}</span>
                )}
              </div>
            )
          );
        })}
      </div>
    </div>
  );
}
