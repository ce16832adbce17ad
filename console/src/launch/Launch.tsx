import "./launch.css";
import { Button, Checkbox, Divider, Group, Stack, Textarea, TextInput } from "@mantine/core";
import { useInputState } from "@mantine/hooks";
import { useIsMutating, useQuery } from "@tanstack/react-query";
import type { TaskSpecJson } from "flyteidl2/task/task_definition_pb";
import type { CreateRunRequestJson } from "flyteidl2/workflow/run_service_pb";
import { useEffect, useId, useState } from "react";
import { useOperation } from "../api/operation";
import { ONCE } from "../api/queries";
import { Refusal } from "../ui/Dialog";
import { Loaded } from "../ui/states";
import { inputsOf, InvalidInputs, loadDraft, type Draft } from "./draft";
import { UPLOADS } from "./FileField";
import { useCreateRun } from "./requests";
import { SchemaForm } from "./SchemaForm";
import { isMembers, parse, partAt, stringify, type Members } from "./values";

/** Larger inputs open in the JSON editor, because a form would be slow. */
const MAX_FIELDS = 200;

interface Props {
  spec: TaskSpecJson;
  prepare: () => CreateRunRequestJson | Promise<CreateRunRequestJson>;
}

export default function Launch({ spec, prepare }: Props) {
  const query = useQuery({
    queryKey: ["draft", useId()],
    queryFn: async () => loadDraft(spec, await prepare()),
    ...ONCE,
  });
  return <Loaded query={query}>{(draft) => <LaunchForm draft={draft} />}</Loaded>;
}

function LaunchForm({ draft }: { draft: Draft }) {
  const createRun = useCreateRun();
  const uploading = useIsMutating(UPLOADS) > 0;
  const [values, setValues] = useState(draft.initial);
  const [json, setJson] = useState(() => {
    const text = stringify(draft.initial, "");
    return text.split("\n").length > MAX_FIELDS ? text : undefined;
  });
  const [error, setError] = useState<unknown>();
  const [name, setName] = useInputState("");
  const [overwriteCache, setOverwriteCache] = useInputState(false);
  const launch = useOperation(async (sent: Members, key) => {
    const { request } = draft;
    const runSpec = {
      ...request.runSpec,
      overwriteCache,
      cacheConfig: { ...request.runSpec?.cacheConfig, overwriteCache },
    };
    setError(undefined);
    try {
      const inputs = await inputsOf(draft, json ?? stringify(sent));
      await createRun({ ...request, runSpec, inputs }, key, name.trim());
    } catch (refusal) {
      setError(refusal);
      throw refusal;
    }
  });

  const problems = json === undefined && error instanceof InvalidInputs ? error.problems : [];
  const atFields = problems.length > 0 && problems.every(({ path }) => draft.initial.has(path[0] ?? ""));
  // A problem is shown until its field differs from what was refused.
  const open = problems.filter(({ path }) => partAt(values, path) === partAt(launch.input, path));
  useEffect(() => {
    const first = document.querySelector(".launch-field[data-invalid=true]");
    first?.querySelector<HTMLElement>("input, textarea, select, button")?.focus({ preventScroll: true });
    first?.querySelector("[role=alert]")?.scrollIntoView({ block: "center" });
  }, [error]);

  function switchEditor() {
    try {
      const edited = json === undefined ? values : parse(json);
      if (!isMembers(edited)) throw new Error("The inputs must be a JSON object.");
      setValues(new Map([...draft.initial, ...edited]));
      setJson(json === undefined ? stringify(values, "") : undefined);
      setError(undefined);
    } catch (invalid) {
      setError(invalid);
    }
  }

  return (
    <form
      className="launch"
      onSubmit={(event) => {
        event.preventDefault();
        launch.submit(values);
      }}
    >
      <Stack gap="sm">
        {!draft.variables.length && <span className="dim">This task takes no inputs.</span>}
        {json === undefined ? (
          <SchemaForm inputs={draft.inputs} values={values} problems={open} onChange={setValues} />
        ) : (
          <Textarea
            label="Inputs"
            autosize
            maxRows={24}
            spellCheck={false}
            styles={{ input: { fontFamily: "monospace" } }}
            value={json}
            onChange={({ target }) => setJson(target.value)}
          />
        )}
        <Divider />
        <TextInput label="Run name" placeholder="Generated if empty" value={name} onChange={setName} />
        <Checkbox label="Overwrite cached outputs" checked={overwriteCache} onChange={setOverwriteCache} />
        <Stack className="launch-footer" gap="sm">
          {!atFields && <Refusal error={error} />}
          <Group justify="space-between">
            <Button variant="default" disabled={uploading} onClick={switchEditor}>
              {json === undefined ? "Edit as JSON" : "Edit as form"}
            </Button>
            <Button type="submit" disabled={uploading} loading={launch.isPending || launch.isSuccess}>
              Start run
            </Button>
          </Group>
        </Stack>
      </Stack>
    </form>
  );
}
