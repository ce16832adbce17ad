/** What waits for a person, each with what they can do about it. */
import { useMayRun } from "../api/session";
import type { AppView, Overview, Scope } from "../api/types";
import { Restart } from "../apps/Restart";
import { useApps } from "../apps/useApps";
import { visible } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { Link, LinkButton } from "../ui/links";
import { Empty, Failure } from "../ui/states";
import { appState, Status } from "../ui/Status";
import { When } from "../ui/When";
import { FailedRuns } from "./FailedRuns";
import { Signals } from "./Signals";

const projectOf = ({ project, domain }: Scope) => `${project}/${domain}`;

export function Inbox(overview: Overview) {
  const { project, domain } = useScope();
  const query = useApps(10_000);
  const apps = (query.data ?? [])
    .filter(({ app }) => !project || (app.project === project && app.domain === domain))
    .filter((app) => app.state !== "stopped" && ["failed", "degraded"].includes(appState(app)));
  const { signals, failures, schedules } = overview;
  const empty = query.data && !(signals.total || failures.total || apps.length || schedules.length);
  return (
    <>
      <Signals {...signals} />
      {empty && <Empty title="Nothing needs you: no signal waits, and no run, app or schedule is in trouble." />}
      {failures.total > 0 && <FailedRuns {...failures} />}
      {!query.data && <Failure error={query.error} />}
      {apps.length > 0 && <DegradedApps apps={apps} />}
      {schedules.length > 0 && <LateSchedules {...overview} />}
    </>
  );
}

function DegradedApps({ apps }: { apps: AppView[] }) {
  const mayRun = useMayRun();
  const path = ({ app }: AppView) => pagePath(app, "apps", app.name);
  return (
    <Section title="Degraded apps">
      <DataTable
        rows={apps}
        rowKey={path}
        columns={[
          ["App", (each) => <Link href={path(each)}>{each.app.name}</Link>],
          ["Status", (each) => <Status state={appState(each)} />, 110],
          [
            "Problem",
            ({ state, message, warning }) =>
              state === "failed" ? (message.split("\n")[0] ?? "") : visible(`${warning} in the last hour`),
          ],
          ["Project", ({ app }) => projectOf(app)],
          ["Actions", (each) => mayRun(each.app.project) && <Restart app={each} />, 110],
        ]}
      />
    </Section>
  );
}

function LateSchedules({ schedules }: Overview) {
  const mayRun = useMayRun();
  const path = (each: Overview["schedules"][number]) => pagePath(each, "triggers", each.task, each.name);
  return (
    <Section title="Late schedules">
      <DataTable
        rows={schedules}
        columns={[
          ["Trigger", (each) => <Link href={path(each)}>{each.name}</Link>],
          ["Task", ({ task }) => task],
          ["Project", projectOf],
          ["Ticks", ({ ticks, outcome }) => `${ticks.toLocaleString()} ${outcome}`],
          ["Last due", ({ last }) => <When at={last} />],
          [
            "Actions",
            (each) => (
              <LinkButton href={path(each)} about={each.name}>
                {mayRun(each.project) && each.outcome !== "late" ? "Backfill" : "Inspect"}
              </LinkButton>
            ),
            110,
          ],
        ]}
      />
    </Section>
  );
}
