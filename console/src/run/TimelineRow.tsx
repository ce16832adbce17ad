import { ChevronDown, ChevronRight } from "lucide-react";
import { memo } from "react";
import { duration, visible } from "../lib/format";
import { isFailure, phaseWords } from "../lib/phases";
import { StateIcon } from "../ui/Status";
import { countPhases, type Node, type Row } from "./tree";

export const ROW_HEIGHT = 30;
const MAX_INDENT = 10;

interface Period {
  from: number;
  until: number;
}

interface Props extends Period {
  row: Row;
  /** The inputs in which it differs from its siblings. */
  label?: string;
  index: number;
  /** Only unfinished rows need the time. */
  now: number;
  selected: boolean;
  focused: boolean;
  critical: boolean;
  onActivate: (row: Row) => void;
  onToggle: (id: string, open: boolean) => void;
}

export function remark({ action, children }: Node): string {
  if (!action)
    return countPhases(children)
      .map(([phase, count]) => `${count.toLocaleString()} ${phaseWords(phase)}`)
      .join(", ");
  if (action.cached) return "cached";
  if (action.suspended) return "suspended";
  return action.attempts > 1 ? `${action.attempts} attempts` : "";
}

export const TimelineRow = memo(function TimelineRow(props: Props) {
  const { row, label, index, now, from, until, selected, focused, critical, onActivate, onToggle } = props;
  const { node, depth, open } = row;
  const Chevron = open ? ChevronDown : ChevronRight;
  const expandable = node.children.length > 0;
  const notes = [visible(label), remark(node)].filter(Boolean);
  const note = notes[0] ?? (node.parent && !node.parent.action ? node.id.slice(0, 6) : "");
  return (
    <div
      id={`row-${index}`}
      role="treeitem"
      aria-level={depth + 1}
      aria-selected={selected}
      aria-expanded={expandable ? open : undefined}
      aria-description={critical ? "on the critical path" : undefined}
      data-focused={focused || undefined}
      style={{ top: index * ROW_HEIGHT, height: ROW_HEIGHT }}
      onClick={() => onActivate(row)}
    >
      <span className="label" style={{ paddingLeft: Math.min(depth, MAX_INDENT) * 14 }}>
        <span className="toggle">
          {expandable && (
            <Chevron
              size={16}
              onClick={(event) => {
                event.stopPropagation();
                onToggle(node.id, !open);
              }}
            />
          )}
        </span>
        <StateIcon state={node.phase} />
        <span className="name" title={node.name + (node.suffix ?? "")}>
          <span className="truncate">{visible(node.name)}</span>
          {node.suffix}
        </span>{" "}
        <span className="truncate dim" title={notes.join(", ") || note}>
          <span className="truncate">{note}</span>
          {notes[1] && <span>, {notes[1]}</span>}
        </span>
      </span>
      <Bars node={node} critical={critical} from={from} until={until} />
      <span className="dim took">{duration((now || node.end) - node.start)}</span>
    </div>
  );
});

function Bars({ node, critical, from, until }: Period & { node: Node; critical: boolean }) {
  const percent = (at: number) => Math.min(100, Math.max(0, (100 * (at - from)) / (until - from)));
  const place = (start: number, end: number) => ({ left: `${percent(start)}%`, right: `${100 - percent(end)}%` });
  const { action } = node;
  const inView = (start: number, end: number) => start <= until && end >= from;
  if (!inView(node.start, node.end)) return <span className="bars" />;
  return (
    <span className="bars" aria-hidden>
      {!action && <i data-span="group" style={place(node.start, node.end)} />}
      {action?.spans
        .filter(([, , start, end]) => inView(start, end ?? Infinity))
        .map(([attempt, kind, start, end], index) => {
          const failed = kind === "running" && (attempt < action.attempts || isFailure(action.phase));
          return (
            <i
              key={index}
              data-span={failed ? "failed" : kind}
              style={place(start, end ?? until)}
              title={`Attempt ${attempt}: ${phaseWords(kind)} for ${duration((end ?? until) - start)}`}
            />
          );
        })}
      {critical && <i data-span="critical-path" style={place(node.start, node.end)} />}
    </span>
  );
}
