import { post } from "../api/http";
import type { AppView } from "../api/types";

type Verb = "start" | "stop" | "restart" | "rollback" | "traffic";

interface Options {
  revision?: number;
  shares?: { revision: number; percent?: number; tag?: string }[];
}

function outcome(verb: Verb, { app: { name }, state, revision }: AppView): string {
  const stopped = state === "stopped" ? " It stays stopped until you start it." : "";
  return {
    start: `Started ${name}, at revision ${revision}.`,
    stop: `Stopped ${name}.`,
    restart: `The restart of ${name} has begun.`,
    rollback: `Rolled ${name} back, as revision ${revision}.${stopped}`,
    traffic: `Changed the traffic of ${name}.${stopped}`,
  }[verb];
}

/** Returns what has happened. */
export async function operate({ app: { project, domain, name } }: AppView, verb: Verb, key: string, options?: Options) {
  return outcome(verb, await post<AppView>(`/wingbeat/apps/${verb}`, { project, domain, name, ...options }, key));
}
