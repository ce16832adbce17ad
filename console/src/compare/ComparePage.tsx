import { Button, Group, Stack, Text, TextInput } from "@mantine/core";
import { LIVE_MS, ONCE, useResource } from "../api/queries";
import type { Baseline, Comparison, Summary } from "../api/types";
import { dateTime, visible } from "../lib/format";
import { actionPath, useNamed, useUrlState } from "../lib/location";
import { useRuns } from "../runs/useRuns";
import { Elapsed } from "../ui/Elapsed";
import { Facts, Page, Section } from "../ui/layout";
import { Link } from "../ui/links";
import { Empty, Loaded } from "../ui/states";
import { Status } from "../ui/Status";
import { CodeChanges } from "./CodeChanges";
import { Differences } from "./Differences";
import { TaskDurations } from "./TaskDurations";

export default function ComparePage() {
  const { name } = useNamed();
  const [{ action, base = "" }] = useUrlState();
  const query = useResource("baseline", { run: name }, { ...ONCE, enabled: !action });
  return (
    <Page title={`Compare ${name}`}>
      {action ? <Compared base={base} /> : <Loaded query={query}>{(baseline) => <Chooser {...baseline} />}</Loaded>}
    </Page>
  );
}

/** Starts with the server's baseline, and suggests the newest runs of the same task. */
function Chooser({ task, run: baseline }: Baseline) {
  const { name } = useNamed();
  const [{ base = baseline }, update] = useUrlState();
  const others = useRuns({ task, limit: 100 }).data?.runs.filter(({ run }) => run !== name) ?? [];
  return (
    <>
      <form action={(form) => update({ base: (form.get("base") as string).trim() }, "push")}>
        <Group gap="xs" align="end">
          <TextInput key={base} name="base" size="xs" w={240} label="With run" list="runs" defaultValue={base} />
          <datalist id="runs">
            {others.map(({ run, phase, created }) => (
              <option key={run} value={run} label={`${phase}, ${dateTime(created)}`} />
            ))}
          </datalist>
          <Button type="submit" variant="default">
            Compare
          </Button>
        </Group>
      </form>
      {base ? <Compared base={base} /> : <Empty title="This task has no other run. Enter the name of any run." />}
    </>
  );
}

function Compared({ base }: { base: string }) {
  const [{ action, base_action }] = useUrlState();
  const query = useResource(
    "compare",
    { run: useNamed().name, action, base, base_action },
    { refetchInterval: ({ state: { data } }) => !(data?.before.ended && data.after.ended) && 5 * LIVE_MS },
  );
  return <Loaded query={query}>{(comparison) => <Sections {...comparison} />}</Loaded>;
}

function Sections({ before, after, code, inputs, outputs, tasks }: Comparison) {
  const nameOf = ({ run, action }: Summary) => (before.run === after.run ? `${run}/${action}` : run);
  const names = { before: nameOf(before), after: nameOf(after) };
  const ofTasks = tasks.flatMap((task) =>
    task.changes.map((each) => ({ ...each, name: `${each.name} of ${task.name}` })),
  );
  return (
    <>
      <div className="columns">
        <RunCard {...before} />
        <RunCard {...after} />
      </div>
      {Object.entries({ Inputs: inputs, Outputs: outputs }).map(([title, { values, problem }]) => (
        <Section key={title} title={title}>
          {!values.length && <Text c="dimmed">{problem || "None"}</Text>}
          <Differences rows={values} {...names} />
        </Section>
      ))}
      {tasks.length > 0 && <TaskDurations tasks={tasks} {...names} />}
      <CodeChanges before={before} after={after} />
      <Section title="Code and environment">
        <Differences rows={[...code, ...ofTasks]} {...names} />
      </Section>
    </>
  );
}

function RunCard(run: Summary) {
  return (
    <Stack className="card padded" gap="xs">
      <Group gap="xs">
        <Link href={actionPath(run, run.run, run.action)}>{run.run}</Link>
        <Status state={run.phase} />
      </Group>
      <Facts facts={{ Created: dateTime(run.created), Duration: <Elapsed start={run.created} end={run.ended} /> }} />
      {run.note && <span className="dim">{visible(run.note)}</span>}
    </Stack>
  );
}
