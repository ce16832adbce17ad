import { pageFact } from "../api/session";
import { firstCommand } from "../lib/commands";
import { useScope } from "../lib/location";
import { Facts, Page } from "../ui/layout";
import { Empty } from "../ui/states";
import { RunList } from "./RunList";

export function RunsPage() {
  const scope = useScope();
  return (
    <Page title="Runs">
      <RunList
        empty={<Empty title="No runs yet." advice="Start one from a terminal:" command={firstCommand(scope)} />}
      />
      {!scope.project && <Facts facts={{ Endpoint: location.origin, "Data folder": pageFact("data_folder") }} />}
    </Page>
  );
}
