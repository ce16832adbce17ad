import { duration } from "../lib/format";
import { phaseLabel } from "../lib/phases";

export function Axis({ length }: { length: number }) {
  return (
    <div className="timeline-axis dim" aria-hidden>
      <span>Action</span>
      <span className="ticks">
        <span>0</span>
        <span>{duration(length / 2)}</span>
        <span>{duration(length)}</span>
      </span>
    </div>
  );
}

export function Legend() {
  return (
    <div className="timeline-legend dim">
      {["queued", "starting", "running", "failed", "backoff", "paused", "critical-path"].map((kind) => (
        <span key={kind}>
          <i data-span={kind} />
          {phaseLabel(kind)}
        </span>
      ))}
    </div>
  );
}
