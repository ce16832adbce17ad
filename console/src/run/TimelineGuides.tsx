import type { ReactNode } from "react";
import { duration } from "../lib/format";
import { phaseLabel } from "../lib/phases";

/** The first tick is the time since the run began, and the others count from there. */
export function Axis({ from, until, children }: { from: number; until: number; children: ReactNode }) {
  const plus = from > 0 && "+";
  return (
    <div className="timeline-axis dim">
      <span className="heading">Action {children}</span>
      <span className="ticks" aria-hidden>
        <span>{from ? duration(from) : 0}</span>
        <span>
          {plus}
          {duration((until - from) / 2)}
        </span>
        <span>
          {plus}
          {duration(until - from)}
        </span>
      </span>
    </div>
  );
}

export function Legend() {
  return (
    <div className="timeline-legend dim">
      {["queued", "starting", "running", "failed", "backoff", "paused", "suspended", "critical-path"].map((kind) => (
        <span key={kind}>
          <i data-span={kind} />
          {phaseLabel(kind)}
        </span>
      ))}
    </div>
  );
}
