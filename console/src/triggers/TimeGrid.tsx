import { Ban, Check, Ellipsis, Minus, Play, SkipForward, TriangleAlert, X, type LucideIcon } from "lucide-react";
import { memo, useEffect, useRef, type KeyboardEvent, type SyntheticEvent } from "react";
import type { ScheduleGrid } from "../api/types";
import { canBackfill, columnLabel, columnOf, neighbour, RESULTS, rowLabel, timeLabel, type Result } from "./times";

const ICONS: Partial<Record<Result, LucideIcon>> = {
  succeeded: Check,
  failed: X,
  missed: TriangleAlert,
  running: Play,
  queued: Ellipsis,
  skipped: SkipForward,
  aborted: Ban,
  unknown: Minus,
};

function Icon({ result }: { result: Result }) {
  const Shape = ICONS[result];
  return Shape && <Shape strokeWidth={2.75} />;
}

export function Swatch({ result }: { result: Result }) {
  return (
    <span className="time" data-result={result}>
      <Icon result={result} />
    </span>
  );
}

const Cell = memo(function Cell(props: { due: string; result: Result; selected?: boolean; current: boolean }) {
  const { due, result, selected, current } = props;
  const label = `${timeLabel(due)}: ${RESULTS[result].label}`;
  return (
    <div
      className="time"
      role="option"
      aria-label={label}
      aria-selected={selected}
      title={label}
      tabIndex={current ? 0 : -1}
      data-due={due}
      data-result={result}
    >
      <Icon result={result} />
    </div>
  );
});

interface Props {
  grid: ScheduleGrid;
  /** The time that has the focus, or gets it first. */
  current?: string;
  onCurrent: (due: string) => void;
  selected: ReadonlySet<string>;
  /** Without it, times can only be inspected. */
  onSelect?: (selected: ReadonlySet<string>) => void;
}

const dueOf = ({ target }: SyntheticEvent) => (target as Element).closest<HTMLElement>("[data-due]")?.dataset.due;

/**
 * A click or a tap only shows a time. Space, or a click with Ctrl or Command, toggles it.
 * Dragging, or Shift with a click or an arrow key, selects a range.
 */
export function TimeGrid({ grid, current, onCurrent, selected, onSelect }: Props) {
  const { unit, rows } = grid;
  const times = rows.flatMap((row) => row.times);
  const columns = [...new Set(times.map(({ due }) => columnOf(unit, due)))].sort();
  const anchor = useRef<{ due: string; adds: boolean }>(undefined);
  const beforeDrag = useRef<ReadonlySet<string>>(undefined);

  // A narrow screen shows some of the columns. Each page opens at its current time.
  const scroller = useRef<HTMLDivElement>(null);
  const page = rows[0]?.start;
  useEffect(() => {
    const cell = scroller.current?.querySelector<HTMLElement>("[tabindex='0']");
    scroller.current?.scrollTo({ left: (cell?.offsetLeft ?? 0) - scroller.current.clientWidth * 0.7 });
  }, [page]);

  function extend(to: string, base = selected) {
    const { due: from, adds } = anchor.current ?? { due: to, adds: true };
    const ends = [from, to].map((due) => times.findIndex((time) => time.due === due)).filter((index) => index >= 0);
    const changed = new Set(base);
    for (const time of times.slice(Math.min(...ends), Math.max(...ends) + 1))
      if (adds && canBackfill(time)) changed.add(time.due);
      else changed.delete(time.due);
    onSelect?.(changed);
  }

  function press(due: string, shift: boolean) {
    if (!shift || !anchor.current) anchor.current = { due, adds: !selected.has(due) };
    extend(due);
    onCurrent(due);
  }

  function onKeyDown(event: KeyboardEvent<HTMLElement>) {
    const due = dueOf(event);
    if (!due) return;
    const next = neighbour(grid, due, event.key)?.due;
    if (event.key === " " || event.key === "Enter") press(due, event.shiftKey);
    else if (!next) return;
    else {
      if (event.shiftKey) {
        anchor.current = { due, adds: true };
        extend(next);
      }
      event.currentTarget.querySelector<HTMLElement>(`[data-due="${next}"]`)?.focus();
    }
    event.preventDefault();
  }

  return (
    <div ref={scroller} className="time-scroller">
      <div
        className="time-grid"
        role="listbox"
        aria-label="Scheduled times"
        aria-multiselectable={!!onSelect}
        style={{ "--columns": columns.length } as object}
        onKeyDown={onKeyDown}
        onFocus={(event) => onCurrent(dueOf(event) ?? "")}
        onMouseDown={(event) => {
          const due = dueOf(event);
          if (!due || event.button) return;
          beforeDrag.current = selected;
          if (event.shiftKey || event.ctrlKey || event.metaKey) press(due, event.shiftKey);
          else {
            anchor.current = { due, adds: !selected.has(due) };
            onCurrent(due);
          }
        }}
        onMouseOver={(event) => {
          const due = dueOf(event);
          if (event.buttons !== 1) beforeDrag.current = undefined;
          // Until the pointer has reached another time, it may still be a click.
          const isClick = due === anchor.current?.due && selected === beforeDrag.current;
          if (due && beforeDrag.current && !isClick) extend(due, beforeDrag.current);
        }}
        onMouseUp={() => (beforeDrag.current = undefined)}
      >
        <div className="time-row time-axis" aria-hidden>
          <span className="time-label" />
          {columns.map((column) => (
            <span key={column}>{columnLabel(unit, column)}</span>
          ))}
        </div>
        {rows.map(({ start, times }) => (
          <div key={start} className="time-row" role="group" aria-label={rowLabel(unit, start)}>
            <span className="time-label" aria-hidden>
              {rowLabel(unit, start)}
            </span>
            {columns.map((column) => (
              <div key={column} data-column={columnLabel(unit, column)}>
                {times
                  .filter(({ due }) => columnOf(unit, due) === column)
                  .map(({ due, result }) => (
                    <Cell
                      key={due}
                      due={due}
                      result={result}
                      selected={onSelect && selected.has(due)}
                      current={due === current}
                    />
                  ))}
              </div>
            ))}
          </div>
        ))}
      </div>
    </div>
  );
}
