import { Checkbox, Group, TextInput } from "@mantine/core";
import { useInputState } from "@mantine/hooks";
import { useQuery } from "@tanstack/react-query";
import { ONCE } from "../api/queries";
import type { Backfill, Trigger } from "../api/types";
import { dateTimeIn, plural } from "../lib/format";
import { useScope } from "../lib/location";
import { ConfirmForm, type Fields } from "../ui/Dialog";
import { Failure, Notice } from "../ui/states";
import { callBackfills, useBackfills } from "./backfills";

interface Props {
  trigger: Trigger;
  zone: string;
  /** Without them, the form asks for a range of days. */
  times?: string[];
  close: () => void;
  onStart?: () => void;
}

/** The number of runs comes from a dry run on the server. */
export function StartBackfill({ trigger, zone, times, close, onStart }: Props) {
  const scope = useScope();
  const [start, setStart] = useInputState("");
  const [end, setEnd] = useInputState("");
  const [skip, setSkip] = useInputState(false);
  const request = { trigger: `${trigger.task}/${trigger.name}`, skip_succeeded: skip, times, start, end };
  // A date field reports the year 0002 while 2026 is being typed.
  const complete = !!times || [start, end].every((day) => day >= "1000");
  const { data: plan, error } = useQuery({
    queryKey: ["backfill plan", scope, request],
    queryFn: () => callBackfills("create", scope, { ...request, dry_run: true }),
    enabled: complete,
    ...ONCE,
  });
  const unfinished = useBackfills(trigger).data?.find(({ state }) => state === "running" || state === "cancelling");
  const runs = plan?.counts.pending ?? 0;

  async function perform({ concurrency }: Fields, key: string) {
    // A range that ends today gains times while the dialog is open.
    const { id } = await callBackfills(
      "create",
      scope,
      {
        ...request,
        end: times ? "" : plan?.last,
        concurrency: Number(concurrency),
      },
      key,
    );
    onStart?.();
    return `Started backfill ${id}, with ${plural(runs, "run")}.`;
  }

  return (
    <ConfirmForm
      label={runs ? `Start ${plural(runs, "run")}` : "Start"}
      disabled={!runs || !!unfinished}
      perform={perform}
      close={close}
    >
      {!times && (
        <Group grow align="start">
          <TextInput type="date" label="First day" description={zone} required value={start} onChange={setStart} />
          <TextInput type="date" label="Last day" description={zone} required value={end} onChange={setEnd} />
        </Group>
      )}
      <TextInput name="concurrency" type="number" label="Runs at a time" min={1} max={1000} defaultValue={1} required />
      <Checkbox label="Skip the times that have already succeeded" checked={skip} onChange={setSkip} />
      <div role="status">
        {unfinished ? (
          <Notice state="waiting">
            A trigger has one backfill at a time. Wait for {unfinished.id} to end, or stop it.
          </Notice>
        ) : error ? (
          <Failure error={error} />
        ) : (
          <Notice state={runs ? "running" : "queued"}>
            {plan
              ? describe(plan, zone)
              : complete
                ? "Counting the runs…"
                : "Choose the days, to see how many runs they have."}
          </Notice>
        )}
      </div>
    </ConfirmForm>
  );
}

/** In the trigger's time zone, like the grid. */
function describe({ times, counts: { skipped } }: Backfill, zone: string): string {
  const due = times.filter(({ state }) => state === "pending").map(({ due }) => due);
  const [first, last] = [due[0], due.at(-1)].map((at) => at && dateTimeIn(zone, at));
  if (!first || !last) return "All of these times have succeeded, so there is nothing to start.";
  const span = due.length > 1 ? `times from ${first} to ${last}` : first;
  const left = skipped ? ` It skips ${plural(skipped, "time")} that succeeded.` : "";
  return `This starts ${plural(due.length, "run")}, for ${span} (${zone}).${left}`;
}
