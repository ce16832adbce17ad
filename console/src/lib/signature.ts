import type { TaskSpecJson } from "flyteidl2/task/task_definition_pb";

/**
 * A task's inputs in the order of its signature, as far as that is known. The SDK sorts the interface by name. It keeps
 * the order only in the defaults, which follow the other inputs, and in a run's inputs, whose names are `given`.
 */
export function inSignatureOrder(
  { taskTemplate, defaultInputs = [] }: TaskSpecJson,
  given: (string | undefined)[] = [],
) {
  const variables = taskTemplate?.interface?.inputs?.variables ?? [];
  const defaulted = defaultInputs.map(({ name }) => name);
  const required = [...given, ...variables.map(({ key }) => key)].filter((name) => !defaulted.includes(name));
  const order = [...required, ...defaulted];
  return variables.toSorted((a, b) => order.indexOf(a.key) - order.indexOf(b.key));
}
