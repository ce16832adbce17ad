import { Group, Stack, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import type { ArtifactJson } from "flyteidl2/artifact/artifact_pb";
import { flyte, projectId } from "../api/flyte";
import { queryString } from "../api/http";
import { dateTime, visible } from "../lib/format";
import { actionPath, pagePath, useNamed } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Dialog } from "../ui/Dialog";
import { CodeBlock, Page } from "../ui/layout";
import { Link, NewTabLink } from "../ui/links";
import { PAGE_SIZE, Pager, usePageToken } from "../ui/Pager";
import { Empty, Loaded } from "../ui/states";
import { StoredFiles } from "../values/StoredFiles";

const versionOf = (artifact: ArtifactJson) => artifact.artifactId?.version ?? "";

export default function ArtifactPage() {
  const { name, ...scope } = useNamed();
  const request = { projectId: projectId(scope), name, request: { limit: PAGE_SIZE, token: usePageToken() } };
  const query = useQuery({ queryKey: ["artifact", request], queryFn: () => flyte.artifacts("listArtifacts", request) });
  return (
    <Page title={name}>
      <Loaded query={query}>
        {({ artifacts = [] }) => (
          <DataTable
            rows={artifacts}
            rowKey={versionOf}
            empty={<Empty title="No versions." />}
            columns={[
              ["Version", versionOf],
              ["Description", ({ spec }) => spec?.info?.description],
              ["Partition", (artifact) => <Partition {...artifact} />],
              ["Source", (artifact) => <Source {...artifact} />],
              ["Created", ({ createdAt }) => dateTime(createdAt)],
              ["Content", (artifact) => <Content {...artifact} />],
            ]}
          />
        )}
      </Loaded>
      <Pager next={query.data?.token} />
    </Page>
  );
}

function Partition({ spec, partitionSchemaMismatch }: ArtifactJson) {
  const time = spec?.timePartition;
  const pairs = Object.entries(spec?.partitions?.value ?? {})
    .map(([key, { staticValue = "" }]) => `${key}=${staticValue}`)
    .sort();
  if (time?.value?.timeValue) pairs.unshift(`${time.key ?? "time"}=${time.value.timeValue.replace("T00:00:00Z", "")}`);
  return (
    <>
      {visible(pairs.join(", "))}
      <Text size="xs" c="var(--amber)">
        {partitionSchemaMismatch?.message}
      </Text>
    </>
  );
}

function Source({ spec }: ArtifactJson) {
  const action = spec?.source?.taskAction?.action;
  if (!action?.run) return visible(spec?.source?.externalRef);
  const { project = "", domain = "", name = "" } = action.run;
  return <Link href={actionPath({ project, domain }, name, action.name)}>{name}</Link>;
}

function Content(artifact: ArtifactJson) {
  const named = useNamed();
  const version = versionOf(artifact);
  const { blob, structuredDataset: frame } = artifact.spec?.value?.scalar ?? {};
  const uri = (blob ?? frame)?.uri;
  const format = frame ? (frame.metadata?.structuredDatasetType?.format ?? "parquet") : "";
  return (
    <Group gap="sm">
      {uri && (
        <Dialog label="View" title={`Version ${version}`}>
          {() => (
            <Stack>
              <CodeBlock text={uri} />
              <StoredFiles uri={uri} format={format} />
            </Stack>
          )}
        </Dialog>
      )}
      {artifact.spec?.info?.card?.uri && (
        <NewTabLink href={pagePath(named, "artifacts", named.name, "card") + queryString({ version })}>Card</NewTabLink>
      )}
    </Group>
  );
}
