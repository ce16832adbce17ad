import { Button, Group, Stack, Text, TextInput } from "@mantine/core";
import { useInputState } from "@mantine/hooks";
import { useMutation } from "@tanstack/react-query";
import type { ActionDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import type { EventPayloadJson } from "flyteidl2/workflow/run_service_pb";
import type { ReactNode } from "react";
import { flyte } from "../api/flyte";
import { useMayRun } from "../api/session";
import { visible } from "../lib/format";
import { Failure } from "../ui/states";

export function Condition({ action, children }: { action: ActionDetailsJson; children?: ReactNode }) {
  const mayRun = useMayRun()(action.id?.run?.project ?? "");
  const { name, prompt = name, description } = action.condition ?? {};
  const answer = action.signalInfo?.output?.scalar?.primitive;
  return (
    <Stack className="card padded" gap="xs">
      <Text fw={600}>{visible(prompt)}</Text>
      {description && <Text>{visible(description)}</Text>}
      {children}
      {answer && <Text>Answered: {visible(Object.values(answer).join())}</Text>}
      {mayRun && !action.status?.endTime && <SignalForm action={action} />}
    </Stack>
  );
}

function payloadOf(type: string, text: string): EventPayloadJson {
  if (type === "BOOLEAN") return { boolValue: text === "Yes" };
  if (type === "STRING") return { stringValue: text };
  if (type === "INTEGER" && /^-?\d+$/.test(text.trim())) return { intValue: text.trim() };
  if (type === "FLOAT" && text.trim() && Number.isFinite(Number(text))) return { floatValue: Number(text) };
  throw new Error(`Enter ${type === "INTEGER" ? "an integer" : "a number"}.`);
}

function SignalForm({ action }: { action: ActionDetailsJson }) {
  const type = action.condition?.type?.simple ?? "STRING";
  const [text, setText] = useInputState("");
  const signal = useMutation({
    mutationFn: (value: string) =>
      flyte.runs("signalEvent", {
        actionId: action.id,
        parentActionName: action.metadata?.parent,
        payload: payloadOf(type, value),
      }),
  });
  return (
    <>
      <Group
        component="form"
        gap="xs"
        align="end"
        onSubmit={(event) => {
          event.preventDefault();
          signal.mutate(text);
        }}
      >
        {type === "BOOLEAN" ? (
          ["Yes", "No"].map((word) => (
            <Button
              key={word}
              size="sm"
              miw={88}
              variant={word === "Yes" ? "filled" : "default"}
              disabled={signal.isPending}
              onClick={() => signal.mutate(word)}
            >
              {word}
            </Button>
          ))
        ) : (
          <>
            <TextInput size="xs" flex={1} label={`Value (${type.toLowerCase()})`} value={text} onChange={setText} />
            <Button type="submit" loading={signal.isPending}>
              Send signal
            </Button>
          </>
        )}
      </Group>
      <Failure error={signal.error} />
    </>
  );
}
