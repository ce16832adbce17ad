/** Flyte's RPCs in Connect's JSON encoding, where 64-bit integers are strings. Only their types are imported. */
import type { DescMessage, MessageJsonType } from "@bufbuild/protobuf";
import type { ArtifactService } from "flyteidl2/artifact/artifact_service_pb";
import type { ProjectService } from "flyteidl2/project/project_service_pb";
import type { SecretService } from "flyteidl2/secret/secret_pb";
import type { TaskService } from "flyteidl2/task/task_service_pb";
import type { TriggerService } from "flyteidl2/trigger/trigger_service_pb";
import type { RunService } from "flyteidl2/workflow/run_service_pb";
import { post } from "./http";
import type { Scope } from "./types";

type Methods = Record<string, { input: DescMessage; output: DescMessage }>;

function service<S extends { method: Methods }>(name: string) {
  return <M extends keyof S["method"] & string>(
    method: M,
    body: MessageJsonType<S["method"][M]["input"]>,
    key?: string,
  ) =>
    post<MessageJsonType<S["method"][M]["output"]>>(
      `/flyteidl2.${name}/${method.charAt(0).toUpperCase()}${method.slice(1)}`,
      body,
      key,
    );
}

export const flyte = {
  artifacts: service<typeof ArtifactService>("artifact.ArtifactService"),
  projects: service<typeof ProjectService>("project.ProjectService"),
  runs: service<typeof RunService>("workflow.RunService"),
  secrets: service<typeof SecretService>("secret.SecretService"),
  tasks: service<typeof TaskService>("task.TaskService"),
  triggers: service<typeof TriggerService>("trigger.TriggerService"),
};

export const projectId = ({ project, domain }: Scope) => ({ name: project, domain });

/** Collects every page of a listing. */
export async function allPages<T>(page: (token?: string) => Promise<[T[] | undefined, string | undefined]>) {
  const found: T[] = [];
  for (let token: string | undefined; ;) {
    const [items = [], next] = await page(token);
    found.push(...items);
    if (!next) return found;
    token = next;
  }
}
