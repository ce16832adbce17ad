import { Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { flyte } from "../api/flyte";
import { dateTime } from "../lib/format";
import { useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Page } from "../ui/layout";
import { Empty, Loaded } from "../ui/states";

export default function SecretsPage() {
  const { project, domain } = useScope();
  const query = useQuery({
    queryKey: ["secrets"],
    queryFn: () => flyte.secrets("listSecrets", {}),
    refetchInterval: 10_000,
  });
  return (
    <Page title="Secrets">
      <Text c="dimmed">The secrets that tasks and apps of this project can request. Values are never shown.</Text>
      <Loaded query={query}>
        {({ secrets = [] }) => (
          <DataTable
            rows={secrets.filter(({ id }) => (id?.project ?? project) === project && (id?.domain ?? domain) === domain)}
            empty={<Empty title="No secrets yet. Create one:" command="flyte create secret NAME" />}
            columns={[
              ["Name", ({ id }) => id?.name],
              ["Project", ({ id }) => id?.project ?? "All"],
              ["Domain", ({ id }) => id?.domain ?? "All"],
              ["Created", ({ secretMetadata }) => dateTime(secretMetadata?.createdTime)],
            ]}
          />
        )}
      </Loaded>
    </Page>
  );
}
