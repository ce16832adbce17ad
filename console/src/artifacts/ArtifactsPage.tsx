import { useQuery } from "@tanstack/react-query";
import { flyte, projectId } from "../api/flyte";
import { flyteCommand } from "../lib/commands";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Page } from "../ui/layout";
import { Link } from "../ui/links";
import { PAGE_SIZE, Pager, usePageToken } from "../ui/Pager";
import { Empty, Loaded } from "../ui/states";
import { When } from "../ui/When";

export default function ArtifactsPage() {
  const scope = useScope();
  const request = { projectId: projectId(scope), request: { limit: PAGE_SIZE, token: usePageToken() } };
  const query = useQuery({
    queryKey: ["artifacts", request],
    queryFn: () => flyte.artifacts("listArtifactNames", request),
  });
  const link = (name = "") => <Link href={pagePath(scope, "artifacts", name)}>{name}</Link>;
  return (
    <Page title="Artifacts">
      <Loaded query={query}>
        {({ groups = [] }) => (
          <DataTable
            rows={groups}
            empty={
              <Empty
                title="No artifacts yet."
                advice="Publish one:"
                command={flyteCommand(scope, "create artifact", "NAME --from-file FILE")}
              />
            }
            columns={[
              ["Artifact", ({ latest }) => link(latest?.artifactId?.name?.name)],
              [
                "Kind",
                ({ latest }) =>
                  latest?.spec?.info?.userMetadata?.["flyte.io/kind"] ?? latest?.spec?.info?.card?.type ?? "generic",
              ],
              ["Description", ({ latest }) => latest?.spec?.info?.description],
              [
                "Partition keys",
                ({ partitionSchema: schema }) =>
                  [schema?.timePartition?.key ?? [], schema?.partitionKeys ?? []].flat().join(", "),
              ],
              ["Versions", ({ versions }) => versions],
              ["Updated", ({ latest }) => <When at={latest?.createdAt} />],
            ]}
          />
        )}
      </Loaded>
      <Pager next={query.data?.token} />
    </Page>
  );
}
