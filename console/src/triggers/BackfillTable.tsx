import { Text } from "@mantine/core";
import { queryString } from "../api/http";
import { useMayRun } from "../api/session";
import type { Backfill, Trigger } from "../api/types";
import { dateTimeIn } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Confirm, Unchanged, type Fields } from "../ui/Dialog";
import { Section } from "../ui/layout";
import { Link } from "../ui/links";
import { Failure } from "../ui/states";
import { callBackfills, useBackfills } from "./backfills";

export function BackfillTable(trigger: Trigger) {
  const { zone } = trigger;
  const scope = useScope();
  const mayRun = useMayRun()(scope.project);
  const { data: backfills = [], error } = useBackfills(trigger);
  if (!backfills.length) return <Failure error={error} />;
  const runsOf = (id: string) => pagePath(scope, "runs") + queryString({ q: `wingbeat.dev/backfill=${id}` });
  return (
    <Section title="Backfills">
      <Failure error={error} />
      <DataTable
        rows={backfills}
        rowKey={({ id }) => id}
        maxHeight={300}
        columns={[
          ["Backfill", ({ id }) => <Link href={runsOf(id)}>{id}</Link>, 120],
          [`Times (${zone})`, ({ first, last }) => `${dateTimeIn(zone, first)} to ${dateTimeIn(zone, last)}`],
          ["State", ({ state, error }) => (error ? `${state}: ${error}` : state)],
          ["Runs", ({ counts }) => progress(counts)],
          ["Started by", ({ created_by }) => created_by],
          mayRun && ["Actions", ({ id, state }) => state === "running" && <Cancel id={id} />, 140],
        ]}
      />
    </Section>
  );
}

function progress(counts: Backfill["counts"]) {
  return Object.entries(counts)
    .map(([state, count]) => `${count} ${state}`)
    .join(", ");
}

function Cancel({ id }: { id: string }) {
  const scope = useScope();
  async function cancel(_: Fields, key: string) {
    const { state } = await callBackfills("cancel", scope, { id }, key);
    return state.startsWith("cancel") ? `Stopped ${id}.` : <Unchanged>{`${id} had already ${state}.`}</Unchanged>;
  }
  return (
    <Confirm label="Stop backfill" title={`Stop ${id}?`} danger perform={cancel}>
      <Text>This aborts its unfinished runs, and starts no more.</Text>
    </Confirm>
  );
}
