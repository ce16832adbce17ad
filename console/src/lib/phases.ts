/** What needs attention comes first. To Flyte, a suspended action is running. */
export const PHASES = [
  "failed",
  "timed-out",
  "running",
  "starting",
  "paused",
  "suspended",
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

/** As in the terminal. Only a condition is ever in the phase `paused`; what an operator pauses is `held`. */
export const phaseWords = (phase: string) =>
  ({ paused: "waiting for a signal", held: "paused" })[phase] ?? phase.replaceAll("-", " ");

export const phaseLabel = (phase: string) => phaseWords(phase).replace(/^./, (first) => first.toUpperCase());
