import {
  Ban,
  CircleCheck,
  CircleDashed,
  CirclePause,
  CirclePlay,
  CircleX,
  Hourglass,
  LoaderCircle,
  Moon,
  RotateCcw,
  TimerOff,
  TriangleAlert,
} from "lucide-react";
import type { AppView } from "../api/types";
import { phaseLabel, type Phase } from "../lib/phases";

export type State = Phase | AppView["state"] | "degraded" | "held";

/** An app that serves, but has restarted or failed requests lately, must not look healthy. */
export const appState = ({ state, warning }: AppView): State => (warning && state !== "failed" ? "degraded" : state);

const ICONS = {
  unknown: CircleDashed,
  queued: CircleDashed,
  waiting: Hourglass,
  starting: LoaderCircle,
  waking: LoaderCircle,
  running: CirclePlay,
  paused: CirclePause,
  held: CirclePause,
  suspended: Moon,
  succeeded: CircleCheck,
  recovered: RotateCcw,
  failed: CircleX,
  "timed-out": TimerOff,
  aborted: Ban,
  stopped: Ban,
  idle: Moon,
  degraded: TriangleAlert,
};

export function StateIcon({ state }: { state: State }) {
  const Icon = ICONS[state];
  return <Icon size={15} className="state-icon" data-state={state} role="img" aria-label={phaseLabel(state)} />;
}

export function Status({ state }: { state: State }) {
  const Icon = ICONS[state];
  return (
    <span className="status" data-state={state}>
      <Icon size={13} />
      {phaseLabel(state)}
    </span>
  );
}
