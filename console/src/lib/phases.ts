/** What needs attention comes first. */
export const PHASES = [
  "failed",
  "timed-out",
  "running",
  "starting",
  "paused",
  "waiting",
  "queued",
  "aborted",
  "succeeded",
  "recovered",
] as const;

export type Phase = (typeof PHASES)[number] | "unknown";

export const isFailure = (phase: Phase) => phase === "failed" || phase === "timed-out";

export const isTerminal = (phase: Phase) =>
  isFailure(phase) || phase === "succeeded" || phase === "aborted" || phase === "recovered";

/** From the name of Flyte's ActionPhase. */
export function phaseOf(name = ""): Phase {
  const word = name.replace("ACTION_PHASE_", "").toLowerCase().replace("_", "-").replace("initializing", "starting");
  return PHASES.find((phase) => word.startsWith(phase)) ?? "unknown";
}

export const phaseLabel = (phase: string) => phase.charAt(0).toUpperCase() + phase.slice(1).replaceAll("-", " ");
