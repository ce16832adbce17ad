import { Text } from "@mantine/core";
import { LIVE_MS, useResource } from "../api/queries";
import { useMayAdminister, useMayRun } from "../api/session";
import type { AppDetails, AppView } from "../api/types";
import { Jobs } from "../jobs/Jobs";
import { dateTime, visible } from "../lib/format";
import { useNamed } from "../lib/location";
import { AppLog } from "../logs/AppLog";
import { Confirm } from "../ui/Dialog";
import { Facts, Page, Section } from "../ui/layout";
import { NewTabLink } from "../ui/links";
import { Loaded, Notice } from "../ui/states";
import { appState } from "../ui/Status";
import { AppKeys } from "./AppKeys";
import { HistoryChart } from "./HistoryChart";
import { operate } from "./operate";
import { ResponseCharts } from "./ResponseCharts";
import { Restart } from "./Restart";
import { Revisions } from "./Revisions";
import { Statistics } from "./Statistics";

export default function AppPage() {
  const { project, name } = useNamed();
  const mayRun = useMayRun()(project);
  const mayAdminister = useMayAdminister()(project);
  const query = useResource("app", { name }, { refetchInterval: 2 * LIVE_MS });
  const app = query.data?.view;
  return (
    <Page title={name} state={app && appState(app)} actions={app && mayRun && <StartOrStop app={app} />}>
      <Loaded query={query}>
        {(details) => (
          <>
            {(details.view.note || details.view.state === "failed") && (
              <Notice state={details.view.state}>{visible(details.view.message)}</Notice>
            )}
            {details.view.restarting && <Notice state="starting">Restarting: new replicas are starting.</Notice>}
            {details.view.restart_failure && (
              <Notice state="failed">The restart failed: {visible(details.view.restart_failure)}</Notice>
            )}
            {details.view.warning && <Notice state="degraded">{details.view.warning} in the last hour.</Notice>}
            <AppFacts {...details} />
            <Jobs app={name} />
            {details.view.statistics && <Statistics {...details.view.statistics} />}
            {details.intervals.length > 0 && <ResponseCharts intervals={details.intervals} />}
            <div className="columns">
              <HistoryChart title="Replicas" field="replicas" history={details.history} />
              {details.counts_requests && (
                <HistoryChart title="Requests per second" field="rate" history={details.history} />
              )}
            </div>
            <Revisions {...details} mayRun={mayRun} />
            <Section title="Logs">
              <AppLog name={name} />
            </Section>
            {mayAdminister && <AppKeys />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function StartOrStop({ app }: { app: AppView }) {
  return app.state === "stopped" ? (
    <Confirm primary label="Start" title={`Start ${app.app.name}?`} perform={(_, key) => operate(app, "start", key)}>
      <Text>It will serve requests again.</Text>
    </Confirm>
  ) : (
    <>
      <Restart app={app} />
      <Confirm danger label="Stop" title={`Stop ${app.app.name}?`} perform={(_, key) => operate(app, "stop", key)}>
        <Text>Requests will fail until you start it again.</Text>
      </Confirm>
    </>
  );
}

function AppFacts({ view: app, counts_requests }: AppDetails) {
  return (
    <Facts
      facts={{
        URL: <NewTabLink href={app.browser_url} />,
        "API URL": app.url !== app.browser_url && app.url,
        "Internal URL": app.internal_url,
        Access: app.asks_for_key ? "Authentication required" : "Open",
        Replicas: String(app.replicas),
        Requests: counts_requests && app.requests.toLocaleString(),
        "Last wake": dateTime(app.last_wake),
      }}
    />
  );
}
