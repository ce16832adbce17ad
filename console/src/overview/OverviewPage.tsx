import { NativeSelect, Stack } from "@mantine/core";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { get, queryString } from "../api/http";
import type { Overview } from "../api/types";
import { BudgetMeters } from "../capacity/BudgetMeters";
import { bytes, dateTime, visible } from "../lib/format";
import { useScope, useUrlState } from "../lib/location";
import { PERIODS } from "../runs/RunFilters";
import { Facts, Page, Section } from "../ui/layout";
import { Meter } from "../ui/Meter";
import { usePageToken } from "../ui/Pager";
import { Loaded, Notice } from "../ui/states";
import { Inbox } from "./Inbox";
import { Projects } from "./Projects";
import { RunHistory } from "./RunHistory";

export default function OverviewPage() {
  const [{ hours = "24", group }, update] = useUrlState();
  const token = usePageToken();
  const url = `/wingbeat/v1/overview${queryString({ ...useScope(), hours, unrecovered: "true", group, token })}`;
  const query = useQuery({
    queryKey: [url],
    queryFn: ({ signal }) => get<Overview>(url, signal),
    placeholderData: keepPreviousData,
    refetchInterval: 10_000,
  });
  const period = (
    <NativeSelect
      aria-label="Period"
      data={PERIODS.filter(({ value }) => value)}
      value={hours}
      onChange={({ target }) => update({ hours: target.value, from: "" })}
    />
  );
  return (
    <Page title="Overview" actions={period}>
      <Loaded query={query}>
        {(overview) => (
          <>
            {overview.server?.problems.map((problem) => (
              <Notice key={problem} state="failed">
                {visible(problem)}
              </Notice>
            ))}
            <Inbox {...overview} />
            <div className="columns">
              <RunHistory {...overview} hours={Number(hours)} />
              <Load {...overview} />
            </div>
            <Projects {...overview} hours={Number(hours)} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Load({ projects, budget, server }: Overview) {
  const total = (state: "running" | "waiting") => projects.reduce((sum, each) => sum + each[state], 0).toLocaleString();
  const expiries = server?.certificates.map(
    (each) => [`${each.name} certificate expires`, dateTime(each.expires)] as const,
  );
  return (
    <Section title="Load now">
      <Stack className="card padded" gap="sm" flex={1}>
        <Facts
          facts={{
            "Running actions": total("running"),
            "Waiting actions": total("waiting"),
            ...Object.fromEntries(expiries ?? []),
          }}
        />
        {budget && <BudgetMeters {...budget} />}
        {server && (
          <Meter
            label="Disk"
            used={server.disk_total - server.disk_free}
            total={server.disk_total}
            suffix="used"
            format={bytes}
          />
        )}
      </Stack>
    </Section>
  );
}
