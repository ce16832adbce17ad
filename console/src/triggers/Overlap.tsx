import { Radio, Stack, Text } from "@mantine/core";
import { post } from "../api/http";
import { useMayRun } from "../api/session";
import type { Trigger } from "../api/types";
import { useScope } from "../lib/location";
import { Confirm, type Fields } from "../ui/Dialog";
import { Section } from "../ui/layout";

const POLICIES: Record<string, string> = {
  allow: "A new run starts even if an earlier one has not ended.",
  skip: "No run is created while an earlier one has not ended.",
  queue: "A new run waits for the earlier ones to end.",
  replace: "A new run aborts the earlier ones, and starts when they have ended.",
};

export function Overlap({ task, name, overlap }: Trigger) {
  const scope = useScope();
  const mayRun = useMayRun()(scope.project);
  async function change({ policy = "" }: Fields, key: string) {
    await post("/wingbeat/triggers/overlap", { ...scope, task, name, policy }, key);
    return `The overlap policy of ${name} is now ${policy}.`;
  }
  return (
    <Section title="Overlap policy">
      <Text>
        <b>{overlap}</b>: {POLICIES[overlap]}
      </Text>
      {mayRun && (
        <div>
          <Confirm label="Change policy" title={`Overlap policy of ${name}`} perform={change}>
            <Radio.Group name="policy" label="Policy" defaultValue={overlap}>
              <Stack gap="xs" mt="xs">
                {Object.entries(POLICIES).map(([policy, effect]) => (
                  <Radio key={policy} value={policy} label={policy} description={effect} />
                ))}
              </Stack>
            </Radio.Group>
            <Text>Deploying the trigger again restores the policy in its code.</Text>
          </Confirm>
        </div>
      )}
    </Section>
  );
}
