import { Button, Group, Stack, Text } from "@mantine/core";
import { keepPreviousData } from "@tanstack/react-query";
import { LIVE_MS, useResource } from "../api/queries";
import type { RunFailures } from "../api/types";
import { errorText, plural, visible } from "../lib/format";
import { useNamed, useUrlState } from "../lib/location";

export function useFailures(enabled: boolean, live: boolean) {
  const run = useNamed();
  return useResource(
    "failures",
    { run: run.name },
    {
      queryKey: ["failures", run, live],
      enabled,
      refetchInterval: live && 3 * LIVE_MS,
      placeholderData: keepPreviousData,
    },
  );
}

export function Failures({ groups }: RunFailures) {
  const [, update] = useUrlState();
  return (
    <Stack gap="xs">
      {!groups.length && <Text c="dimmed">No action has failed.</Text>}
      {groups.map((group) => (
        <Group key={group.key} className="notice" data-state="failed" wrap="nowrap" justify="space-between">
          <div>
            {errorText(group)}
            <div className="dim">{visible(group.tasks.join(", "))}</div>
          </div>
          <Button
            variant="default"
            flex="none"
            onClick={() =>
              update({ view: "", q: "", show: "", error: group.key, i: group.actions[0], attempt: "" }, "push")
            }
          >
            Show {plural(group.count, "action")}
          </Button>
        </Group>
      ))}
    </Stack>
  );
}
