import type { JsonObject } from "@bufbuild/protobuf";
import { deepEquals, type RJSFSchema } from "@rjsf/utils";
import type { VariableEntryJson } from "flyteidl2/core/interface_pb";
import type { InputsJson } from "flyteidl2/task/common_pb";
import type { TaskSpecJson } from "flyteidl2/task/task_definition_pb";
import type { CreateRunRequestJson } from "flyteidl2/workflow/run_service_pb";
import { flyte } from "../api/flyte";
import { typeName } from "../lib/typeName";
import { forForm } from "./schema";

/** This context entry names the input that the SDK sets to a schedule's fire time. */
const KICKOFF = "_u_kickoff_time_input_arg";

export interface Draft {
  request: CreateRunRequestJson;
  variables: VariableEntryJson[];
  schema: RJSFSchema;
  initial: JsonObject;
}

/** The form for a request: filled with its inputs if it has any, otherwise with the task's defaults. */
export async function loadDraft(taskSpec: TaskSpecJson, request: CreateRunRequestJson): Promise<Draft> {
  const variables = taskSpec.taskTemplate?.interface?.inputs?.variables ?? [];
  const { json } = await (request.inputs
    ? flyte.translator("literalsToLaunchFormJson", { variables: { variables }, literals: request.inputs.literals })
    : flyte.translator("taskSpecToLaunchFormJson", { taskSpec }));
  const form = json as unknown as { properties: Record<string, RJSFSchema>; required: string[] };
  const properties: Record<string, RJSFSchema> = {};
  const initial: JsonObject = {};
  for (const { key = "", value: variable } of variables) {
    const { default: value, ...field } = form.properties[key] ?? {};
    const required = value === undefined && form.required.includes(key) && field.type !== "boolean";
    const about = [typeName(variable?.type) + (required ? ", required" : ""), field.description];
    properties[key] = { ...forForm(field), description: about.filter(Boolean).join(". ") };
    if (value !== undefined) initial[key] = value;
  }
  const kickoff = request.inputs?.context?.find(({ key }) => key === KICKOFF)?.value;
  if (kickoff && kickoff in properties) initial[kickoff] = request.runSpec?.runStartTime ?? "";
  return { request, variables, initial, schema: { type: "object", properties, required: form.required } };
}

/** Only edited inputs are converted from JSON. The others keep their literals, and with them their cache keys. */
export async function inputsOf(
  { request, variables, initial, schema }: Draft,
  values: JsonObject,
): Promise<InputsJson> {
  const unknown = Object.keys(values).find((name) => !variables.some(({ key }) => key === name));
  if (unknown) throw new Error(`This task has no input "${unknown}".`);
  const missing = variables
    .filter(({ key = "", value }) => schema.required?.includes(key) && value?.type?.simple !== "NONE")
    .map(({ key = "" }) => key)
    .filter((key) => (values[key] ?? null) === null);
  if (missing.length) throw new Error(`Enter a value for: ${missing.join(", ")}.`);
  const edited = variables.filter(({ key = "" }) => !(key in initial) || !deepEquals(initial[key], values[key]));
  const { literals = [] } = await flyte.translator("jsonValuesToLiterals", {
    variables: { variables: edited },
    values,
  });
  const byName = new Map([...(request.inputs?.literals ?? []), ...literals].map((each) => [each.name, each]));
  return {
    literals: [...byName.values()],
    context: request.inputs?.context?.filter(
      ({ key, value }) => key !== KICKOFF || !edited.some((each) => each.key === value),
    ),
  };
}
