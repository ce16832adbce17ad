import { Checkbox, Text, TextInput } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { post } from "../api/http";
import { useMayRun } from "../api/session";
import type { Backfill, Scope, Trigger } from "../api/types";
import { dateTime } from "../lib/format";
import { useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Confirm } from "../ui/Dialog";
import { Section } from "../ui/layout";
import { Failure } from "../ui/states";

function call<T>(verb: "list" | "create" | "cancel", { project, domain }: Scope, fields?: object) {
  return post<T>(`/wingbeat/backfills/${verb}`, { project, domain, ...fields });
}

/** The backfills of a scheduled trigger, newest first. */
export function Backfills({ task, name }: Trigger) {
  const scope = useScope();
  const mayRun = useMayRun()(scope.project);
  const { data, error } = useQuery({ queryKey: ["backfills", scope], queryFn: () => call<Backfill[]>("list", scope) });
  const backfills = data?.filter((each) => each.task === task && each.trigger === name).reverse() ?? [];
  if (!mayRun && !backfills.length) return null;
  return (
    <Section title="Backfills">
      <Failure error={error} />
      {mayRun && <Start trigger={`${task}/${name}`} />}
      {backfills.length > 0 && (
        <DataTable
          rows={backfills}
          rowKey={({ id }) => id}
          maxHeight={300}
          columns={[
            ["Backfill", ({ id }) => id, 120],
            ["Times (local time)", ({ first, last }) => `${dateTime(first)} to ${dateTime(last)}`],
            ["State", ({ state, error }) => (error ? `${state}: ${error}` : state)],
            ["Runs", ({ counts }) => progress(counts)],
            ["Started by", ({ created_by }) => created_by],
            mayRun && ["Actions", ({ id, state }) => state === "running" && <Cancel id={id} />, 140],
          ]}
        />
      )}
    </Section>
  );
}

function progress(counts: Backfill["counts"]) {
  return Object.entries(counts)
    .map(([state, count]) => `${count} ${state}`)
    .join(", ");
}

function Start({ trigger }: { trigger: string }) {
  const scope = useScope();
  const start = ({ start, end, concurrency, skip }: Partial<Record<string, string>>) =>
    call("create", scope, { trigger, start, end, concurrency: Number(concurrency), skip_succeeded: Boolean(skip) });
  return (
    <div>
      <Confirm label="Start backfill" title={`Backfill ${trigger}`} perform={start}>
        <Text>This starts one run for each past time of the schedule on these days, in the trigger's time zone.</Text>
        <TextInput name="start" type="date" label="First day" required data-autofocus />
        <TextInput name="end" type="date" label="Last day" required />
        <TextInput
          name="concurrency"
          type="number"
          label="Runs at a time"
          min={1}
          max={1000}
          defaultValue={1}
          required
        />
        <Checkbox name="skip" label="Skip the times that have already succeeded" />
      </Confirm>
    </div>
  );
}

function Cancel({ id }: { id: string }) {
  const scope = useScope();
  return (
    <Confirm label="Stop backfill" title={`Stop ${id}?`} danger perform={() => call("cancel", scope, { id })}>
      <Text>This aborts its unfinished runs, and starts no more.</Text>
    </Confirm>
  );
}
