import { Text, TextInput } from "@mantine/core";
import { flyte } from "../api/flyte";
import type { Summary } from "../api/types";
import { Confirm } from "../ui/Dialog";

interface Props {
  label: string;
  title: string;
  abort: (reason: string) => Promise<unknown>;
}

export function Abort({ label, title, abort }: Props) {
  return (
    <Confirm label={label} title={title} danger perform={({ reason }) => abort(reason || "aborted from the console")}>
      <Text>This also stops all child actions. Outputs of finished actions are kept.</Text>
      <TextInput name="reason" label="Reason" placeholder="Optional" data-autofocus />
    </Confirm>
  );
}

/** Tries every run, then reports those that could not be aborted. */
export async function abortRuns(runs: Summary[], reason: string) {
  const failures: string[] = [];
  for (const { project, domain, run: name } of runs) {
    await flyte
      .runs("abortRun", { runId: { project, domain, name }, reason })
      .catch((error: unknown) => failures.push(`${name}: ${String(error)}`));
  }
  if (failures.length) throw new Error(failures.join("\n"));
}
