import { LIVE_MS } from "../api/queries";
import { flyteCommand } from "../lib/commands";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Page } from "../ui/layout";
import { Link, NewTabLink } from "../ui/links";
import { Empty, Loaded } from "../ui/states";
import { appState, Status } from "../ui/Status";
import { When } from "../ui/When";
import { useApps } from "./useApps";

export default function AppsPage() {
  const { project, domain } = useScope();
  const query = useApps(3 * LIVE_MS);
  return (
    <Page title="Apps">
      <Loaded query={query}>
        {(apps) => (
          <DataTable
            rows={apps.filter(({ app }) => app.project === project && app.domain === domain)}
            empty={
              <Empty
                title="No apps yet."
                advice="Serve one:"
                command={flyteCommand({ project, domain }, "serve", "FILE.py ENV")}
              />
            }
            columns={[
              ["Status", (app) => <Status state={appState(app)} />, 120],
              ["App", ({ app }) => <Link href={pagePath(app, "apps", app.name)}>{app.name}</Link>],
              ["URL", (app) => <NewTabLink href={app.browser_url} />],
              ["Revision", (app) => app.revision],
              ["Replicas", (app) => app.replicas],
              ["Since", (app) => <When at={app.since} />],
            ]}
          />
        )}
      </Loaded>
    </Page>
  );
}
