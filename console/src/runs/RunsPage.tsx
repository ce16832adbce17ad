import { pageFact } from "../api/session";
import type { Scope } from "../api/types";
import { useScope } from "../lib/location";
import { Facts, Page } from "../ui/layout";
import { Empty } from "../ui/states";
import { RunList } from "./RunList";

/** The names come from the URL, so only plain ones go into a command that is pasted into a shell. */
function firstCommand({ project, domain }: Scope) {
  const plain = [project, domain].every((name) => /^\w[\w-]*$/.test(name));
  const command = pageFact("first_command");
  return plain ? command.replace(/ run (?!.* run )/, ` run -p ${project} -d ${domain} `) : command;
}

export function RunsPage() {
  const scope = useScope();
  return (
    <Page title="Runs">
      <RunList empty={<Empty title="No runs yet. Start one from a terminal:" command={firstCommand(scope)} />} />
      {!scope.project && <Facts facts={{ Endpoint: location.origin, "Data folder": pageFact("data_folder") }} />}
    </Page>
  );
}
