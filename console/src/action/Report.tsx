import { Group } from "@mantine/core";
import { queryString } from "../api/http";
import { pagePath, useNamed } from "../lib/location";
import { NewTabLink } from "../ui/links";

export function Report({ action, attempt }: { action: string; attempt: number }) {
  const run = useNamed();
  const url = pagePath(run, "runs", run.name, "report") + queryString({ i: action, attempt });
  return (
    <>
      <Group justify="end" p="xs">
        <NewTabLink href={url}>Open in a new tab</NewTabLink>
      </Group>
      <iframe className="report" title="Report" src={url} sandbox="allow-scripts" referrerPolicy="no-referrer" />
    </>
  );
}
