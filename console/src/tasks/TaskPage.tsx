import { NativeSelect, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { lazy } from "react";
import { flyte } from "../api/flyte";
import { useResource } from "../api/queries";
import { useMayRun } from "../api/session";
import { dateTime } from "../lib/format";
import { useNamed, useUrlState } from "../lib/location";
import { Results } from "../results/Results";
import { RunList } from "../runs/RunList";
import { TriggerTable } from "../triggers/TriggerTable";
import { Dialog } from "../ui/Dialog";
import { Facts, Page, Section } from "../ui/layout";
import { Empty, Failure } from "../ui/states";
import { Calls } from "./Calls";
import { DurationChart } from "./DurationChart";
import { Interface } from "./Interface";

const Launch = lazy(() => import("../launch/Launch"));

function useTask(version: string) {
  const taskName = useNamed();
  return useQuery({
    queryKey: ["task", taskName, version],
    refetchInterval: 30_000,
    async queryFn() {
      const listed = await flyte.tasks("listVersions", { taskName, request: { limit: 200 } });
      const versions = listed.versions?.map((each) => each.version ?? "") ?? [];
      const taskId = { ...taskName, version: version || versions[0] };
      const found = versions.length ? await flyte.tasks("getTaskDetails", { taskId }) : {};
      return { versions, ...found.details };
    },
  });
}

export default function TaskPage() {
  const { project, name } = useNamed();
  const mayRun = useMayRun()(project);
  const [{ version = "" }, update] = useUrlState();
  const { data, error } = useTask(version);
  const { data: triggers = [] } = useResource("triggers", { task: name });
  const { versions = [], taskId, spec, metadata } = data ?? {};
  const controls = spec && (
    <>
      <NativeSelect
        aria-label="Version"
        maw={200}
        data={[{ value: "", label: "All versions" }, ...versions]}
        value={version}
        onChange={({ target }) => update({ version: target.value, from: "" })}
      />
      {mayRun && (
        <Dialog primary label="Launch" title={`Launch ${name}`}>
          {() => <Launch spec={spec} prepare={() => ({ taskId })} />}
        </Dialog>
      )}
    </>
  );
  return (
    <Page title={name} actions={controls}>
      <Failure error={error} />
      {data && !spec && (
        <Text c="dimmed">
          This task is not deployed. Use <code>flyte deploy</code> to launch it from here, or rerun one of its runs.
        </Text>
      )}
      <Facts
        facts={{
          Description: metadata?.shortDescription,
          Environment: metadata?.environmentName,
          [version ? "Version" : "Latest version"]: taskId?.version,
          Deployed: dateTime(metadata?.deployedAt),
          "Deployed by": metadata?.deployedBy?.user?.id?.subject,
        }}
      />
      {spec && <Interface spec={spec} />}
      <Results task={name} />
      <DurationChart task={name} version={version} />
      {triggers.length > 0 && (
        <Section title="Triggers">
          <TriggerTable triggers={triggers} />
        </Section>
      )}
      <Calls task={name} />
      <Section title="Runs">
        <RunList of={{ task: name, version }} empty={<Empty title="No run started with this task." />} />
      </Section>
    </Page>
  );
}
