import { Group, Stack } from "@mantine/core";
import { useMayAdminister } from "../api/session";
import type { Pause } from "../api/types";
import { dateTime, visible } from "../lib/format";
import { useNamed } from "../lib/location";
import { Notice } from "../ui/states";
import { PauseButton } from "./PauseButton";
import { findPause, runTarget, targetKey, targetName, usePauses } from "./pauses";

function Sentence({ pause }: { pause: Pause }) {
  return (
    <span>
      <b>Paused: {visible(targetName(pause))}</b>, since {dateTime(pause.since)}
      {visible((pause.by && ` by ${pause.by}`) + (pause.reason && ` (${pause.reason})`))}. Nothing new starts in it.
    </span>
  );
}

/** The pauses of the server and of queues, above every page. */
export function SharedPauses() {
  const pauses = usePauses().filter(({ run }) => !run);
  const admin = useMayAdminister()("*");
  return (
    pauses.length > 0 && (
      <Stack component="section" aria-label="Pauses" gap="xs" px="lg" pt="lg">
        {pauses.map((pause) => (
          <Notice key={targetKey(pause)} state="paused">
            <Group justify="space-between" gap="xs" wrap="nowrap">
              <Sentence pause={pause} />
              {admin && (
                <Group flex="none">
                  <PauseButton target={pause} />
                </Group>
              )}
            </Group>
          </Notice>
        ))}
      </Stack>
    )
  );
}

export function RunPause() {
  const pause = findPause(usePauses(), runTarget(useNamed()));
  return (
    pause && (
      <Notice state="paused">
        <Sentence pause={pause} />
      </Notice>
    )
  );
}
