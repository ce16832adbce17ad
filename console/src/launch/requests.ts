import type { RelationTypeJson } from "flyteidl2/common/run_pb";
import type { RunDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import type { CreateRunRequestJson } from "flyteidl2/workflow/run_service_pb";
import { flyte, projectId } from "../api/flyte";
import { pagePath, useGo, useScope } from "../lib/location";

/** A request for a run with the task, inputs and settings of an earlier one. */
export async function rerunRequest(
  { action, runSpec }: RunDetailsJson,
  relationType: RelationTypeJson,
): Promise<CreateRunRequestJson> {
  const { inputs = {} } = await flyte.runs("getActionData", { actionId: action?.id });
  const relation = { relatedTo: action?.id?.run, relationType };
  return { taskSpec: action?.task, inputs, runSpec: { ...runSpec, relation, recover: undefined } };
}

/** Creates a run in the current project, and opens it. Its page is the outcome. */
export function useCreateRun() {
  const scope = useScope();
  const go = useGo();
  return async (request: CreateRunRequestJson, key: string, name?: string) => {
    const id = name ? { runId: { ...scope, name } } : { projectId: projectId(scope) };
    const { run } = await flyte.runs("createRun", { ...request, ...id, source: "RUN_SOURCE_WEB" }, key);
    const created = run?.action?.id?.run?.name ?? "";
    go(pagePath(scope, "runs", created));
    return `Started run ${created}.`;
  };
}
