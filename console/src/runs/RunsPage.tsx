import { pageFact } from "../api/session";
import { useScope } from "../lib/location";
import { Facts, Page } from "../ui/layout";
import { Empty } from "../ui/states";
import { RunList } from "./RunList";

export function RunsPage() {
  const { project } = useScope();
  return (
    <Page title="Runs">
      <RunList empty={<Empty title="No runs yet. Start one from a terminal:" command={pageFact("first_command")} />} />
      {!project && <Facts facts={{ Endpoint: location.origin, "Data folder": pageFact("data_folder") }} />}
    </Page>
  );
}
