import { Button, Group, Stack } from "@mantine/core";
import { useMayRun } from "../api/session";
import type { FailedRun, FailedRunPage, FailedRuns as ErrorGroup } from "../api/types";
import { BUILD_TASK } from "../lib/builds";
import { errorText, plural } from "../lib/format";
import { pagePath, useScope, useUrlState } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { Link, LinkButton } from "../ui/links";
import { Pager } from "../ui/Pager";
import { Empty } from "../ui/states";
import { When } from "../ui/When";

/** The groups of failed runs, or the runs of the group that the URL names. */
export function FailedRuns({ groups, total, token }: FailedRunPage) {
  const [{ group: key }, update] = useUrlState();
  const show = (group: string) => update({ group, from: "" }, "push");
  const chosen = groups.find((each) => each.key === key);
  const actions = key ? (
    <Button variant="default" onClick={() => show("")}>
      Show all errors
    </Button>
  ) : (
    <span className="dim">{plural(total, "run")}</span>
  );
  return (
    <Section title="Failed, and not recovered" actions={actions}>
      {!key && <Groups groups={groups} show={show} />}
      {chosen && <Members {...chosen} key={chosen.key} />}
      {key && !chosen && <Empty title="No run with this error is left in this period." />}
      <Pager next={token} />
    </Section>
  );
}

function Groups({ groups, show }: { groups: ErrorGroup[]; show: (key: string) => void }) {
  const { project } = useScope();
  const newest = (group: ErrorGroup) => (
    <Stack gap={4} align="stretch">
      {group.runs.map(({ run }) => (
        <Group key={run} gap="xs" justify="space-between" wrap="nowrap">
          <Link href={pagePath(group, "runs", run)}>{run}</Link>
          <Recover group={group} run={run} />
        </Group>
      ))}
      {group.count > 1 && (
        <Button variant="subtle" onClick={() => show(group.key)}>
          Show all {plural(group.count, "run")}
        </Button>
      )}
    </Stack>
  );
  return (
    <DataTable
      rows={groups}
      rowKey={({ key }) => key}
      columns={[
        ["Error", ({ code, runs }) => errorText({ code, message: runs[0]?.message ?? "" })],
        ["Task", ({ task }) => task],
        !project && ["Project", (group) => `${group.project}/${group.domain}`],
        ["Runs", ({ count }) => count.toLocaleString(), 70],
        ["Newest", newest, 280],
      ]}
    />
  );
}

function Members(group: ErrorGroup) {
  const { project, domain, task, code, count, runs } = group;
  return (
    <>
      <span className="dim">
        {plural(count, "run")} of <Link href={pagePath(group, "tasks", task)}>{task}</Link> in {project}/{domain}
      </span>
      <DataTable<FailedRun>
        rows={runs}
        rowKey={({ run }) => run}
        columns={[
          ["Run", ({ run }) => <Link href={pagePath(group, "runs", run)}>{run}</Link>],
          ["Error", ({ message }) => errorText({ code, message })],
          ["Created", ({ created }) => <When at={created} />, 110],
          ["Actions", ({ run }) => <Recover group={group} run={run} />, 110],
        ]}
      />
    </>
  );
}

function Recover({ group, run }: { group: ErrorGroup; run: string }) {
  const mayRun = useMayRun()(group.project);
  if (!mayRun || group.task === BUILD_TASK) return null;
  return (
    <LinkButton href={`${pagePath(group, "runs", run)}?recover=1`} about={run}>
      Recover
    </LinkButton>
  );
}
