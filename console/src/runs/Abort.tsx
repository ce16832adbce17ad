import { Text, TextInput } from "@mantine/core";
import { flyte } from "../api/flyte";
import type { Scope, Summary } from "../api/types";
import { isTerminal, phaseOf, phaseWords } from "../lib/phases";
import { ROOT_ACTION } from "../run/useSelected";
import { Confirm } from "../ui/Dialog";

type RunId = Scope & { name: string };

interface Props {
  label: string;
  title: string;
  /** Returns what has happened. */
  abort: (reason: string, key: string) => Promise<string>;
}

export function Abort({ label, title, abort }: Props) {
  return (
    <Confirm
      label={label}
      title={title}
      danger
      perform={({ reason }, key) => abort(reason || "aborted from the console", key)}
    >
      <Text>This also stops all child actions. Outputs of finished actions are kept.</Text>
      <TextInput name="reason" label="Reason" placeholder="Optional" data-autofocus />
    </Confirm>
  );
}

/** The server accepts the abort of an action that has ended. For the user, that abort has failed. */
async function outcome(actionId: { run: RunId; name: string }, subject: string, reason: string) {
  const { details } = await flyte.runs("getActionDetails", { actionId });
  const phase = phaseOf(details?.status?.phase);
  if (isTerminal(phase) && phase !== "aborted")
    throw new Error(`Too late: ${subject} had already ${phaseWords(phase)}.`);
  const { reason: recorded = reason, abortedBy } = details?.abortInfo ?? {};
  const by = abortedBy?.user?.id?.subject;
  // Someone else was faster, or the server has masked or shortened the reason.
  if (recorded !== reason) return `${by ?? "Someone"} has aborted ${subject}: ${recorded}`;
  return `Aborted ${subject}.`;
}

export async function abortAction(actionId: { run: RunId; name: string }, reason: string, key: string) {
  await flyte.runs("abortAction", { actionId, reason }, key);
  return outcome(actionId, "the action", reason);
}

export async function abortRun(runId: RunId, reason: string, key: string) {
  await flyte.runs("abortRun", { runId, reason }, key);
  return outcome({ run: runId, name: ROOT_ACTION }, `run ${runId.name}`, reason);
}

/** Tries every run, and reports on each. */
export async function abortRuns(runs: Summary[], reason: string, key: string) {
  const lines: string[] = [];
  let failed = false;
  for (const [index, { project, domain, run: name }] of runs.entries()) {
    try {
      lines.push(await abortRun({ project, domain, name }, reason, `${key}-${index}`));
    } catch (error) {
      lines.push(`${name}: ${error instanceof Error ? error.message : String(error)}`);
      failed = true;
    }
  }
  if (failed) throw new Error(lines.join("\n"));
  return lines.join("\n");
}
