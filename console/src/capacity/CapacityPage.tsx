import { useResource } from "../api/queries";
import { useMayAdminister } from "../api/session";
import type { Capacity, Holder } from "../api/types";
import { Jobs } from "../jobs/Jobs";
import { bytes, plural } from "../lib/format";
import { actionPath, pagePath, useScope } from "../lib/location";
import { PauseButton } from "../pauses/PauseButton";
import { PausedRuns } from "../pauses/PausedRuns";
import { findPause, usePauses } from "../pauses/pauses";
import { DataTable } from "../ui/DataTable";
import { Elapsed } from "../ui/Elapsed";
import { Page, Section } from "../ui/layout";
import { Link } from "../ui/links";
import { Empty, Loaded } from "../ui/states";
import { Status, type State } from "../ui/Status";
import { BudgetMeters } from "./BudgetMeters";

function withKeys(whole: number | string, key: number | string) {
  return [whole, key && `${key} per key`].filter(Boolean).join(", ") || "None";
}

export default function CapacityPage() {
  const query = useResource("capacity", {}, { refetchInterval: 5000 });
  const { project } = useScope();
  const pauses = usePauses();
  const admin = useMayAdminister()("*");
  return (
    <Page title="Capacity" actions={admin && <PauseButton target={{}} suffix=" server" />}>
      <Loaded query={query}>
        {({ budget, quota, holders = [], queues, waiting, paused, suspended, running }) => (
          <>
            {budget && (
              <div className="card padded columns">
                <BudgetMeters {...budget} />
              </div>
            )}
            {quota && (
              <Section title={`Quota of project ${project}`} actions={<span className="dim">In all domains</span>}>
                <div className="card padded columns">
                  <BudgetMeters {...quota} />
                </div>
              </Section>
            )}
            {holders.length > 0 && <Holders holders={holders} />}
            <Jobs />
            <Section title="Queues">
              <DataTable
                rows={queues}
                empty={<Empty title="No queues are defined. Add them with the server's queues setting." />}
                columns={[
                  ["Queue", ({ name }) => name],
                  ["Action limit", ({ limit, key_limit }) => withKeys(limit, key_limit)],
                  ["Run limit", ({ run_limit, key_run_limit }) => withKeys(run_limit, key_run_limit)],
                  ["Rate", ({ rate, key_rate }) => withKeys(rate, key_rate)],
                  ["Overlap policy", ({ overlap }) => overlap],
                  ["Priority", ({ priority }) => priority],
                  ["Unfinished actions of this project", ({ actions }) => actions.toLocaleString()],
                  ["Admission", ({ name }) => (findPause(pauses, { queue: name }) ? <Status state="held" /> : "Open")],
                  admin && ["Actions", ({ name }) => <PauseButton target={{ queue: name }} />, 110],
                ]}
              />
            </Section>
            <PausedRuns />
            <Actions title="Waiting to start" {...waiting} />
            {paused.total > 0 && <Actions title="Waiting for a signal" {...paused} />}
            {suspended.total > 0 && <Actions title="Suspended" state="suspended" {...suspended} />}
            <Actions title="Running" {...running} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Holders({ holders }: { holders: Holder[] }) {
  const link = (holder: Holder) => (
    <>
      {holder.kind === "app" ? "App " : "Run "}
      <Link href={pagePath(holder, `${holder.kind}s`, holder.name)}>{holder.name}</Link>
    </>
  );
  return (
    <Section title="Reserved by" actions={<span className="dim">In all projects that you can see</span>}>
      <DataTable
        rows={holders}
        empty={null}
        columns={[
          ["Holder", (holder) => (holder.kind === "workers" ? "Reusable workers" : link(holder))],
          ["Project", ({ project, domain }) => (domain ? `${project}/${domain}` : project)],
          ["Started by", ({ user }) => user],
          ["CPUs", ({ used }) => used.cpus.toLocaleString(), 80],
          ["Memory", ({ used }) => bytes(used.memory), 110],
          ["GPUs", ({ used }) => used.gpus, 80],
        ]}
      />
    </Section>
  );
}

function Actions({ title, state, total, actions }: Capacity["waiting"] & { title: string; state?: State }) {
  const count = (
    <span className="dim">
      {total > actions.length && `The oldest ${actions.length} of `}
      {plural(total, "action")} in all domains
    </span>
  );
  return (
    <Section title={title} actions={count}>
      <DataTable
        rows={actions}
        empty={<Empty title="Nothing in this project." />}
        columns={[
          ["Status", ({ phase }) => <Status state={state ?? phase} />, 120],
          [
            "Action",
            (each) => <Link href={actionPath(each, each.run, each.action)}>{each.task || each.action}</Link>,
            190,
          ],
          ["Run", (each) => <Link href={pagePath(each, "runs", each.run)}>{each.run}</Link>, 190],
          ["Domain", ({ domain }) => domain, 120],
          ["Reason", ({ note }) => note],
          ["Age", ({ created }) => <Elapsed start={created} />, 90],
        ]}
      />
    </Section>
  );
}
