import { Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { flyte } from "../api/flyte";
import { useMayAdminister } from "../api/session";
import { flyteCommand } from "../lib/commands";
import { dateTime } from "../lib/format";
import { useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Page } from "../ui/layout";
import { Empty, Loaded } from "../ui/states";
import { ChangeSecret, CreateSecret } from "./operations";

export default function SecretsPage() {
  const { project, domain } = useScope();
  const mayAdminister = useMayAdminister();
  const query = useQuery({
    queryKey: ["secrets"],
    queryFn: () => flyte.secrets("listSecrets", {}),
    refetchInterval: 10_000,
  });
  return (
    <Page title="Secrets" actions={mayAdminister(project) && <CreateSecret />}>
      <Text c="dimmed">The secrets that tasks and apps of this project can request. Values are never shown.</Text>
      <Loaded query={query}>
        {({ secrets = [] }) => (
          <DataTable
            rows={secrets.filter(({ id }) => (id?.project ?? project) === project && (id?.domain ?? domain) === domain)}
            rowKey={({ id }) => JSON.stringify(id)}
            empty={
              <Empty
                title="No secrets yet."
                advice="Create one:"
                allowed={mayAdminister(project)}
                command={flyteCommand({ project, domain }, "create secret", "NAME")}
              />
            }
            columns={[
              ["Name", ({ id }) => id?.name],
              ["Project", ({ id }) => id?.project ?? "All"],
              ["Domain", ({ id }) => id?.domain ?? "All"],
              ["Created", ({ secretMetadata }) => dateTime(secretMetadata?.createdTime)],
              mayAdminister(project) && [
                "Actions",
                (secret) => mayAdminister(secret.id?.project ?? "*") && <ChangeSecret {...secret} />,
                210,
              ],
            ]}
          />
        )}
      </Loaded>
    </Page>
  );
}
