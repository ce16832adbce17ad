import { Radio, Stack, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import type { RunDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import { flyte } from "../api/flyte";
import { ONCE } from "../api/queries";
import { rerunRequest, useCreateRun } from "../launch/requests";
import { dateTime, visible } from "../lib/format";
import { useScope } from "../lib/location";
import { ConfirmForm } from "../ui/Dialog";
import { Loaded } from "../ui/states";

/** A deployed task has its own, and some operators refuse a variable that is set twice. */
const SEARCH_PATH = "_F_SYS_PATH";

export function Recover({ run, close }: { run: RunDetailsJson; close: () => void }) {
  const createRun = useCreateRun();
  const { name, version } = run.action?.metadata?.task?.id ?? {};
  const taskName = { ...useScope(), name };
  const query = useQuery({
    ...ONCE,
    queryKey: ["versions", taskName],
    queryFn: () => flyte.tasks("listVersions", { taskName, request: { limit: 1 } }),
  });
  async function recover({ chosen }: { chosen?: string }) {
    const { taskSpec, runSpec, inputs } = await rerunRequest(run, "RELATION_TYPE_RECOVER");
    if (!chosen) return createRun({ taskSpec, runSpec, inputs });
    const envs = { values: runSpec?.envs?.values?.filter(({ key }) => key !== SEARCH_PATH) };
    return createRun({ taskId: { ...taskName, version: chosen }, runSpec: { ...runSpec, envs }, inputs });
  }
  return (
    <Loaded query={query}>
      {({ versions }) => {
        const newest = versions?.[0];
        const isNewer = Date.parse(newest?.deployedAt ?? "") > Date.parse(run.action?.status?.startTime ?? "");
        return (
          <ConfirmForm label="Recover" perform={recover} close={close}>
            <Text>A new run reuses the outputs of the actions that succeeded, and runs the rest.</Text>
            {newest && newest.version !== version && (
              <Radio.Group name="chosen" label="Code" defaultValue={isNewer ? newest.version : ""}>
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
          </ConfirmForm>
        );
      }}
    </Loaded>
  );
}
