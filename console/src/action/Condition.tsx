import { Button, Group, Stack, Text, TextInput } from "@mantine/core";
import { useInputState } from "@mantine/hooks";
import type { ActionDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import type { EventPayloadJson } from "flyteidl2/workflow/run_service_pb";
import { lazy, Suspense, type ReactNode } from "react";
import { flyte } from "../api/flyte";
import { Unreachable } from "../api/http";
import { useOperation } from "../api/operation";
import { queryClient } from "../api/queries";
import { useMayRun } from "../api/session";
import { visible } from "../lib/format";
import { phaseOf } from "../lib/phases";
import { Refusal } from "../ui/Dialog";
import { Announcement, Loading } from "../ui/states";

const Markdown = lazy(() => import("../ui/Markdown"));

export function Condition({ action, children }: { action: ActionDetailsJson; children?: ReactNode }) {
  const { name = "", prompt = name, promptType, description } = action.condition ?? {};
  return (
    <Stack className="card padded" gap="xs">
      <Suspense fallback={<Loading />}>
        {promptType === "CONDITION_PROMPT_TYPE_MARKDOWN" ? (
          <Markdown text={prompt} />
        ) : (
          <Text className="lines" fw={600}>
            {visible(prompt)}
          </Text>
        )}
        {description && <Text className="lines">{visible(description)}</Text>}
        {children}
        <Answer action={action} />
      </Suspense>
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

/** How the condition has ended; empty while it waits. */
function ending({ signalInfo, status }: ActionDetailsJson): string {
  const value = signalInfo?.output?.scalar?.primitive;
  if (value) {
    const answer = value.boolean === undefined ? Object.values(value).join() : value.boolean ? "Yes" : "No";
    const by = signalInfo.signalledBy?.user?.id?.subject;
    return by ? `Answered by ${by}: ${answer}` : `Answered: ${answer}`;
  }
  if (!status?.endTime) return "";
  return phaseOf(status.phase) === "timed-out" ? "Timed out without an answer." : "Ended without an answer.";
}

/** The outcome takes the place of the form and keeps its height, so that the cards below do not move. */
function Answer({ action }: { action: ActionDetailsJson }) {
  const mayRun = useMayRun()(action.id?.run?.project ?? "");
  const type = action.condition?.type?.simple ?? "STRING";
  const [text, setText] = useInputState("");
  const signal = useOperation(async (value: string, key) => {
    const request = { actionId: action.id, parentActionName: action.metadata?.parent, payload: payloadOf(type, value) };
    try {
      await flyte.runs("signalEvent", request, key);
    } catch (refusal) {
      // If someone else was faster, show their answer in place of the refusal.
      await queryClient.refetchQueries({ queryKey: ["action"], type: "active" });
      throw refusal;
    }
  });
  const outcome = ending(action) || (signal.isSuccess ? `Answered: ${signal.input ?? ""}` : "");
  if (outcome) {
    const counted = (
      <Text size="xs" lh={1.3} fw={600}>
        {visible(outcome)}
      </Text>
    );
    return (
      <div className="answer" data-type={type} role="status">
        {signal.input === undefined ? counted : <Announcement>{counted}</Announcement>}
        {signal.error && !(signal.error instanceof Unreachable) && (
          <Text size="xs" lh={1.3} fw={600} c="var(--red)">
            Your answer, {visible(signal.input)}, did not count.
          </Text>
        )}
      </div>
    );
  }
  return (
    mayRun && (
      <>
        <Group
          component="form"
          className="answer"
          data-type={type}
          gap="xs"
          align="end"
          onSubmit={(event) => {
            event.preventDefault();
            signal.submit(text);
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
                onClick={() => signal.submit(word)}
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
        <Refusal error={signal.error} />
      </>
    )
  );
}
