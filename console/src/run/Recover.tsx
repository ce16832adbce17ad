import { Radio, Stack, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import type { RunDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import type { CreateRunRequestJson } from "flyteidl2/workflow/run_service_pb";
import { useState } from "react";
import { flyte } from "../api/flyte";
import { ONCE, useResource } from "../api/queries";
import { rerunRequest, useCreateRun } from "../launch/requests";
import { dateTime, visible } from "../lib/format";
import { pagePath, useNamed, useScope } from "../lib/location";
import { isFailure, phaseOf, phaseWords } from "../lib/phases";
import { ConfirmForm } from "../ui/Dialog";
import { Link } from "../ui/links";
import { Loaded, Notice } from "../ui/states";
import { labelsFor, Plan, usePlan, type Overrides } from "./Plan";

/** A deployed task has its own, and some operators refuse a variable that is set twice. */
const SEARCH_PATH = "_F_SYS_PATH";

interface Props {
  run: RunDetailsJson;
  close: () => void;
}

export function Recover({ run, close }: Props) {
  const { name, version } = run.action?.metadata?.task?.id ?? {};
  const taskName = { ...useScope(), name };
  const query = useQuery({
    ...ONCE,
    queryKey: ["versions", taskName],
    queryFn: () => flyte.tasks("listVersions", { taskName, request: { limit: 1 } }),
  });
  return (
    <Loaded query={query}>
      {({ versions }) => {
        const newest = versions?.[0];
        return <Form run={run} close={close} newest={newest?.version === version ? undefined : newest} />;
      }}
    </Loaded>
  );
}

/** Polls, since someone else may recover the run while the dialog is open. */
function EarlierRecoveries() {
  const runId = useNamed();
  const { data = [] } = useResource("follow-ups", { run: runId.name });
  return data
    .filter(({ recovers }) => recovers)
    .map(({ run, phase }) => (
      <Notice key={run} state="waiting">
        This run has already been recovered as{" "}
        <Link href={pagePath(runId, "runs", run)} style={{ textDecoration: "underline" }}>
          {run}
        </Link>{" "}
        ({phaseWords(phase)}).
      </Notice>
    ));
}

function Form({ run, close, newest }: Props & { newest?: { version?: string; deployedAt?: string } }) {
  const createRun = useCreateRun();
  const scope = useScope();
  const { name, version } = run.action?.metadata?.task?.id ?? {};
  const isNewer = Date.parse(newest?.deployedAt ?? "") > Date.parse(run.action?.status?.startTime ?? "");
  const [chosen, choose] = useState(isNewer ? (newest?.version ?? "") : "");
  const [overrides, setOverrides] = useState<Overrides>({ tasks: [], unchanged: false });
  async function request(receipt?: string): Promise<CreateRunRequestJson> {
    const { taskSpec, runSpec: earlier, inputs } = await rerunRequest(run, "RELATION_TYPE_RECOVER");
    const runSpec = {
      ...earlier,
      labels: { values: { ...earlier?.labels?.values, ...labelsFor(overrides) } },
      annotations: {
        values: { ...earlier?.annotations?.values, ...(receipt && { "wingbeat.dev/recovery-plan": receipt }) },
      },
    };
    if (!chosen) return { taskSpec, runSpec, inputs };
    const envs = { values: runSpec.envs?.values?.filter(({ key }) => key !== SEARCH_PATH) };
    return { taskId: { ...scope, name, version: chosen }, runSpec: { ...runSpec, envs }, inputs };
  }
  const plan = usePlan(request, [chosen, overrides]);
  return (
    <ConfirmForm
      label="Recover"
      disabled={plan.isPending}
      perform={async (_, key) => createRun(await request(plan.data?.receipt), key)}
      close={close}
    >
      <EarlierRecoveries />
      <Text>A new run reuses the results that are still valid, and runs the rest.</Text>
      {newest && (
        <Radio.Group label="Code" value={chosen} onChange={choose}>
          <Stack gap="xs" mt="xs">
            <Radio
              value={newest.version}
              label={`The newest deployed version, ${visible(newest.version ?? "")}`}
              description={`Deployed ${dateTime(newest.deployedAt)}. Actions that its changes can affect run again.`}
            />
            <Radio value="" label={`The version of this run, ${visible(version ?? "")}`} />
          </Stack>
        </Radio.Group>
      )}
      {!chosen && isFailure(phaseOf(run.action?.status?.phase)) && (
        <Notice state="waiting">
          This runs the same code that failed. If the fault is in the code, deploy a fix first, or recover from a
          terminal.
        </Notice>
      )}
      <Plan query={plan} overrides={overrides} onChange={setOverrides} />
    </ConfirmForm>
  );
}
