import "./action.css";
import { Group, NativeSelect, Tabs, Title } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import type { ActionDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import { useEffect } from "react";
import { flyte } from "../api/flyte";
import { LIVE_MS } from "../api/queries";
import { useMayRun } from "../api/session";
import { visible } from "../lib/format";
import { useNamed, useUrlState } from "../lib/location";
import { isTerminal, phaseOf, phaseWords } from "../lib/phases";
import { ActionLog } from "../logs/ActionLog";
import { revealAction } from "../run/useSelected";
import { Abort, abortAction } from "../runs/Abort";
import { Loaded } from "../ui/states";
import { Status } from "../ui/Status";
import { ActionValues } from "../values/ActionValues";
import { Overview } from "./Overview";
import { Report } from "./Report";
import { UsageHistory } from "./UsageHistory";

interface Props {
  name: string;
  suspended: boolean;
}

export function ActionPanel({ name, suspended }: Props) {
  const actionId = { run: useNamed(), name };
  const query = useQuery({
    queryKey: ["action", actionId],
    queryFn: async () => (await flyte.runs("getActionDetails", { actionId })).details ?? {},
    refetchInterval: ({ state }) => !state.data?.status?.endTime && LIVE_MS,
  });
  const chosen = useUrlState()[0].i;
  useEffect(() => {
    if (chosen) revealAction();
  }, [chosen]);
  return (
    <section id="action" className="card pane" aria-label="Action">
      <Loaded query={query}>{(action) => <Details name={name} suspended={suspended} action={action} />}</Loaded>
    </section>
  );
}

function Details({ name, suspended, action }: Props & { action: ActionDetailsJson }) {
  const run = useNamed();
  const mayRun = useMayRun()(run.project);
  const [state, update] = useUrlState();
  const { attempts = [], metadata } = action;
  const attempt = attempts.find((each) => String(each.attempt) === state.attempt) ?? attempts.at(-1) ?? {};
  const number = attempt.attempt ?? 1;
  const phase = phaseOf(action.status?.phase);
  const title = visible(metadata?.funtionName ?? name);
  const tabs = Object.entries({
    overview: "Overview",
    logs: action.task && "Logs",
    data: "Inputs & outputs",
    usage: action.task && "Usage",
    report: attempt.outputs?.reportUri && "Report",
  }).filter(([, label]) => label);
  return (
    <Tabs
      className="pane"
      value={tabs.some(([tab]) => tab === state.tab) ? state.tab : "overview"}
      onChange={(tab) => update({ tab: tab ?? "" })}
    >
      <Group gap="xs" px="md" pt="xs" mih={42} flex="none">
        <Title order={2}>{title}</Title>
        <Status state={suspended ? "suspended" : phase} />
        <Group gap="xs" ml="auto">
          {attempts.length > 1 && (
            <NativeSelect
              aria-label="Attempt"
              value={number}
              onChange={({ target }) => update({ attempt: target.value })}
              data={attempts.map((each) => ({
                value: String(each.attempt),
                label: `Attempt ${String(each.attempt)}: ${phaseWords(phaseOf(each.phase))}`,
              }))}
            />
          )}
          {mayRun && metadata?.parent && !isTerminal(phase) && (
            <Abort
              label="Abort action"
              title={`Abort ${title}?`}
              abort={(reason, key) => abortAction({ run, name }, reason, key)}
            />
          )}
        </Group>
      </Group>
      <Tabs.List>
        {tabs.map(([tab, label]) => (
          <Tabs.Tab key={tab} value={tab}>
            {label}
          </Tabs.Tab>
        ))}
      </Tabs.List>
      <Tabs.Panel value="overview" className="action-tab" tabIndex={0}>
        <Overview action={action} attempt={attempt} />
      </Tabs.Panel>
      <Tabs.Panel value="logs" className="pane">
        <ActionLog key={number} action={name} attempt={number} live={!attempt.endTime} />
      </Tabs.Panel>
      <Tabs.Panel value="data" className="action-tab" tabIndex={0}>
        <ActionValues key={phase} action={name} />
      </Tabs.Panel>
      <Tabs.Panel value="usage" className="action-tab" tabIndex={0}>
        <UsageHistory
          action={name}
          attempt={number}
          live={!attempt.endTime}
          shared={metadata?.task?.taskType === "actor"}
        />
      </Tabs.Panel>
      <Tabs.Panel value="report" className="pane">
        <Report key={number} version={phase} action={name} attempt={number} />
      </Tabs.Panel>
    </Tabs>
  );
}
