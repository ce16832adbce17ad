import { Checkbox, Stack, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import type { CreateRunRequestJson } from "flyteidl2/workflow/run_service_pb";
import { named } from "../action/Reuse";
import { post } from "../api/http";
import { ONCE } from "../api/queries";
import type { RecoveryPlan } from "../api/types";
import { visible } from "../lib/format";
import { useNamed, useScope } from "../lib/location";
import { Section } from "../ui/layout";
import { Quoted } from "../ui/Quoted";
import { Failure, Notice } from "../ui/states";

/** What the user reuses although the rules would run it. */
export interface Overrides {
  tasks: string[];
  unchanged: boolean;
}

export function labelsFor({ tasks, unchanged }: Overrides): Record<string, string> {
  return {
    ...(tasks.length > 0 && { "wingbeat.dev/reuse": tasks.join(",") }),
    ...(unchanged && { "wingbeat.dev/reuse-unchanged": "true" }),
  };
}

/** `choices` are all that the request depends on. */
export function usePlan(request: () => Promise<CreateRunRequestJson>, choices: unknown[]) {
  const { project, domain } = useScope();
  return useQuery({
    ...ONCE,
    gcTime: 0,
    queryKey: ["recovery-plan", useNamed(), ...choices],
    queryFn: async ({ signal }) => {
      const body = { project, domain, run: await request() };
      for (;;) {
        signal.throwIfAborted();
        const plan = await post<RecoveryPlan>("/wingbeat/recovery/plan", body);
        if (!plan.pending) return plan;
      }
    },
  });
}

export function Plan({
  query: { data: plan, error, isPending },
  overrides,
  onChange,
}: {
  query: ReturnType<typeof usePlan>;
  overrides: Overrides;
  onChange: (overrides: Overrides) => void;
}) {
  const running = plan?.run ?? [];
  const offered = running.filter(({ override }) => override.startsWith("--reuse ")).map(({ name }) => name);
  const offersUnchanged = overrides.unchanged || running.some(({ override }) => override === "--reuse-unchanged");
  return (
    <Section order={3} title="Plan">
      {isPending && <Text role="status">Comparing the code and checking the earlier results…</Text>}
      <Failure error={error} />
      {plan && <div>Reuse {plan.reusable.map(named).join(", ") || "nothing"}</div>}
      {running.map((calls) => (
        <div key={calls.name + calls.reason + calls.override}>
          {calls.after ? (
            `Run only if ${visible(calls.after)} does: ${named(calls)}`
          ) : (
            <>
              Run {named(calls)}: <Quoted text={calls.reason} />
            </>
          )}
        </div>
      ))}
      {plan?.notes.map((note) => (
        <div key={note}>
          Note: <Quoted text={note} />
        </div>
      ))}
      {plan?.warnings.map((warning) => (
        <Notice key={warning} state="waiting">
          <Quoted text={warning} />
        </Notice>
      ))}
      {offersUnchanged && (
        <Checkbox
          label="Reuse every task whose code is unchanged"
          checked={overrides.unchanged}
          onChange={(event) => onChange({ ...overrides, unchanged: event.currentTarget.checked })}
        />
      )}
      <Checkbox.Group value={overrides.tasks} onChange={(tasks) => onChange({ ...overrides, tasks })}>
        <Stack gap="xs">
          {[...new Set([...overrides.tasks, ...offered])].sort().map((name) => (
            <Checkbox key={name} value={name} label={`Reuse ${visible(name)} anyway`} />
          ))}
        </Stack>
      </Checkbox.Group>
    </Section>
  );
}
