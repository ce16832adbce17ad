import { Text, TextInput } from "@mantine/core";
import { Confirm } from "../ui/Dialog";
import { changePause, findPause, targetName, usePauses, type Target } from "./pauses";

/** Pauses or resumes, whichever applies. The key closes an open dialog when somebody else has done that. */
export function PauseButton({ target, suffix = "" }: { target: Target; suffix?: string }) {
  const name = targetName(target);
  if (findPause(usePauses(), target)) {
    return (
      <Confirm
        key="resume"
        label={`Resume${suffix}`}
        title={`Resume ${name}?`}
        perform={() => changePause("resume", target)}
      >
        <Text>Waiting actions start, unless another pause covers them.</Text>
      </Confirm>
    );
  }
  return (
    <Confirm
      key="pause"
      label={`Pause${suffix}`}
      title={`Pause ${name}?`}
      perform={({ reason }) => changePause("pause", target, reason)}
    >
      <Text>
        Running attempts finish. Nothing new starts{target.run ? "" : ", in any project,"} until it is resumed.
      </Text>
      <TextInput name="reason" label="Reason" placeholder="Optional" data-autofocus />
    </Confirm>
  );
}
