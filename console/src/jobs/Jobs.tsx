import { useQuery } from "@tanstack/react-query";
import { get, queryString, type Params } from "../api/http";
import { useSession } from "../api/session";
import type { Job, JobList } from "../api/types";
import { bytes, duration, plural } from "../lib/format";
import { actionPath, pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { useNow } from "../ui/Elapsed";
import { Facts, Section } from "../ui/layout";
import { Link } from "../ui/links";
import { Empty } from "../ui/states";

/** Undefined on a server without Slurm. */
function useJobs(params: Params): JobList | undefined {
  const url = `/wingbeat/v1/jobs${queryString(params)}`;
  const enabled = Boolean(useSession()?.slurm);
  return useQuery({ queryKey: [url], queryFn: ({ signal }) => get<JobList>(url, signal), enabled }).data;
}

const stateOf = ({ state, reason }: Job) => (reason ? `${state}: ${reason}` : state);

function TimeLeft({ deadline, state }: Job) {
  const now = useNow(true);
  return deadline && state === "running" ? duration(Math.max(0, Date.parse(deadline) - now)) : null;
}

function Owner(job: Job) {
  if (job.app) return <Link href={pagePath(job, "apps", job.app)}>{job.app}</Link>;
  const [run, action] = job.actions[0]?.split("/") ?? [];
  if (!run || !action) return "Reusable worker";
  const more = job.actions.length > 1 ? ` and ${job.actions.length - 1} more` : "";
  return <Link href={actionPath(job, run, action)}>{`${run}/${action}${more}`}</Link>;
}

/** Those of one app, or else all that the user can see. */
export function Jobs({ app }: { app?: string }) {
  const { project, domain } = useScope();
  const list = useJobs(app ? { project, domain, app } : {});
  if (!list || (app && list.jobs.length === 0)) return null;
  const { cpus, memory, gpus } = list.allocated;
  const counts = Object.entries(list.counts).flatMap(([state, count]) => (count ? [`${count} ${state}`] : []));
  const allocated = `${plural(cpus, "CPU")}, ${bytes(memory)} and ${plural(gpus, "GPU")} allocated`;
  return (
    <Section title="Slurm jobs" actions={<span className="dim">{[...counts, allocated].join(", ")}</span>}>
      <DataTable
        rows={list.jobs}
        empty={<Empty title="No jobs are pending or running." />}
        columns={[
          ["Job", ({ id }) => id, 100],
          !app && ["Runs", (job) => <Owner {...job} />],
          ["State", stateOf],
          ["Partition", ({ partition }) => partition],
          ["Nodes", ({ nodes }) => nodes],
          ["CPUs", ({ requested }) => requested.cpus.toLocaleString(), 70],
          ["GPUs", ({ requested }) => requested.gpus, 70],
          ["Time left", (job) => <TimeLeft {...job} />, 100],
        ]}
      />
    </Section>
  );
}

export function ActionJob({ run = "", action = "" }: { run?: string; action?: string }) {
  const { project, domain } = useScope();
  const job = useJobs({ project, domain, action: `${run}/${action}` })?.jobs[0];
  if (!job) return null;
  const left = job.deadline && job.state === "running" && <TimeLeft {...job} />;
  return (
    <Section order={3} title="Slurm job">
      <Facts
        facts={{ Job: job.id, State: stateOf(job), Partition: job.partition, Nodes: job.nodes, "Time left": left }}
      />
    </Section>
  );
}
