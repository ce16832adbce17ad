import { useQuery } from "@tanstack/react-query";
import { get, post } from "../api/http";
import type { Pause, PauseResult, Scope } from "../api/types";

/** Without a run or a queue, the whole server. */
export interface Target {
  run?: (Scope & { run: string }) | null;
  queue?: string;
}

export const runTarget = ({ project, domain, name }: Scope & { name: string }): Target => ({
  run: { project, domain, run: name },
});

export function usePauses(): Pause[] {
  const query = useQuery({
    queryKey: ["pauses"],
    queryFn: ({ signal }) => get<Pause[]>("/wingbeat/v1/pauses", signal),
  });
  return query.data ?? [];
}

export const targetKey = ({ run, queue = "" }: Target) => JSON.stringify([queue, run?.project, run?.domain, run?.run]);

export const findPause = (pauses: Pause[], target: Target) =>
  pauses.find((pause) => targetKey(pause) === targetKey(target));

export const targetName = ({ run, queue }: Target) =>
  run ? `run ${run.run}` : queue ? `queue ${queue}` : "the server";

export function changePause(verb: "pause" | "resume", { run, queue }: Target, key: string, reason?: string) {
  const send = (kind: string, target: object) =>
    post<PauseResult>(`/wingbeat/${verb}/${kind}`, { ...target, reason }, key);
  if (run) return send("run", { project: run.project, domain: run.domain, run: run.run });
  return queue ? send("queue", { queue }) : send("server", {});
}
