import { Text, TextInput } from "@mantine/core";
import { Confirm, Unchanged, type Fields } from "../ui/Dialog";
import { changePause, findPause, targetName, usePauses, type Target } from "./pauses";

/** Pauses or resumes, whichever applies. */
export function PauseButton({ target, suffix = "" }: { target: Target; suffix?: string }) {
  const name = targetName(target);
  async function pause({ reason }: Fields, key: string) {
    const { outcome } = await changePause("pause", target, key, reason);
    if (outcome === "paused") return `Paused ${name}.`;
    const replaced = outcome === "updated" ? " Your reason replaces the earlier one." : "";
    return <Unchanged>{`Someone had already paused ${name}.${replaced}`}</Unchanged>;
  }
  async function resume(_: Fields, key: string) {
    const { outcome, holding } = await changePause("resume", target, key);
    const still = holding.length ? ` Still paused: ${holding.map(targetName).join(", ")}.` : "";
    if (outcome === "resumed") return `Resumed ${name}.${still}`;
    return <Unchanged>{`Someone had already resumed ${name}.${still}`}</Unchanged>;
  }
  if (findPause(usePauses(), target)) {
    return (
      <Confirm label={`Resume${suffix}`} title={`Resume ${name}?`} perform={resume}>
        <Text>Waiting actions start, unless another pause covers them.</Text>
      </Confirm>
    );
  }
  return (
    <Confirm label={`Pause${suffix}`} title={`Pause ${name}?`} perform={pause}>
      <Text>
        Running attempts finish. Nothing new starts{target.run ? "" : ", in any project,"} until it is resumed.
      </Text>
      <TextInput name="reason" label="Reason" placeholder="Optional" data-autofocus />
    </Confirm>
  );
}
