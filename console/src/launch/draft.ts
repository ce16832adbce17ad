import type { JsonObject, JsonValue } from "@bufbuild/protobuf";
import type { VariableEntryJson } from "flyteidl2/core/interface_pb";
import type { InputsJson } from "flyteidl2/task/common_pb";
import type { TaskSpecJson } from "flyteidl2/task/task_definition_pb";
import type { CreateRunRequestJson } from "flyteidl2/workflow/run_service_pb";
import { flyte } from "../api/flyte";
import { Unreachable } from "../api/http";
import { inSignatureOrder } from "../lib/signature";
import { typeName } from "../lib/typeName";
import { blank, fits, own, same, type Schema } from "./schema";

/** This context entry names the input that the SDK sets to a schedule's fire time. */
const KICKOFF = "_u_kickoff_time_input_arg";

export interface Draft {
  request: CreateRunRequestJson;
  variables: VariableEntryJson[];
  inputs: [name: string, schema: Schema][];
  /** The inputs that have a value already, in the request or as the task's default. */
  given: JsonObject;
  initial: JsonObject;
}

/** What is wrong with `values`. */
export class InvalidInputs extends Error {
  constructor(
    readonly byInput: Map<string, string>,
    readonly values: JsonObject,
  ) {
    super([...byInput.values()].join("\n"));
  }
}

/** An editor is empty, and the type has no empty value. */
function isMissing(schema: Schema, value: JsonValue): boolean {
  if (value === null) return !fits(schema, value);
  return value === "" && (!fits(schema, value) || /^(date|duration)/.test(schema.format ?? ""));
}

/** The form for a request: filled with its inputs if it has any, otherwise with the task's defaults. */
export async function loadDraft(taskSpec: TaskSpecJson, request: CreateRunRequestJson): Promise<Draft> {
  const variables = taskSpec.taskTemplate?.interface?.inputs?.variables ?? [];
  const { json } = await (request.inputs
    ? flyte.translator("literalsToLaunchFormJson", { variables: { variables }, literals: request.inputs.literals })
    : flyte.translator("taskSpecToLaunchFormJson", { taskSpec }));
  const form = json as unknown as Required<Pick<Schema, "properties" | "required">>;
  const inputs: Draft["inputs"] = [];
  const given: JsonObject = {};
  const blanks: JsonObject = {};
  const names = request.inputs?.literals?.map(({ name }) => name);
  for (const { key = "", value: variable } of inSignatureOrder(taskSpec, names)) {
    const { default: value, ...field } = form.properties[key] ?? {};
    const required = value === undefined && form.required.includes(key) && field.type !== "boolean";
    const about = [typeName(variable?.type) + (required ? ", required" : ""), field.description];
    inputs.push([key, { ...field, description: about.filter(Boolean).join(". ") }]);
    blanks[key] = isMissing(field, blank(field)) ? null : blank(field);
    if (value !== undefined) given[key] = value;
  }
  const kickoff = request.inputs?.context?.find(({ key }) => key === KICKOFF)?.value;
  if (kickoff && Object.hasOwn(blanks, kickoff)) given[kickoff] = request.runSpec?.runStartTime ?? "";
  return { request, variables, inputs, given, initial: { ...blanks, ...given } };
}

/** One request for each input, so that each refusal can be shown at its field. */
async function toLiterals(variables: VariableEntryJson[], values: JsonObject) {
  const problems = new Map<string, string>();
  const converted = await Promise.all(
    variables.map(async ({ key = "", value }) => {
      const request = { variables: { variables: [{ key, value }] }, values: { [key]: own(values, key) ?? null } };
      try {
        return (await flyte.translator("jsonValuesToLiterals", request)).literals ?? [];
      } catch (error) {
        if (error instanceof Unreachable) throw error;
        problems.set(key, (error as Error).message);
        return [];
      }
    }),
  );
  if (problems.size) throw new InvalidInputs(problems, values);
  return converted.flat();
}

/** Only edited inputs are converted from JSON. The others keep their literals, and with them their cache keys. */
export async function inputsOf({ request, variables, inputs, given }: Draft, values: JsonObject): Promise<InputsJson> {
  const unknown = Object.keys(values).find((name) => !variables.some(({ key }) => key === name));
  if (unknown) throw new Error(`This task has no input "${unknown}".`);
  const edited = variables.filter(({ key = "" }) => !Object.hasOwn(given, key) || !same(given[key], values[key]));
  const missing = inputs
    .filter(([name, schema]) => edited.some(({ key }) => key === name) && isMissing(schema, own(values, name) ?? null))
    .map(([name]) => name);
  if (missing.length)
    throw new InvalidInputs(new Map(missing.map((name) => [name, `Enter a value for ${name}.`])), values);
  const literals = await toLiterals(edited, values);
  const byName = new Map([...(request.inputs?.literals ?? []), ...literals].map((each) => [each.name, each]));
  return {
    literals: [...byName.values()],
    context: request.inputs?.context?.filter(
      ({ key, value }) => key !== KICKOFF || !edited.some((each) => each.key === value),
    ),
  };
}
