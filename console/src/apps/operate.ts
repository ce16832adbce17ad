import { post } from "../api/http";
import type { AppView } from "../api/types";

interface Options {
  revision?: number;
  shares?: { revision: number; percent?: number; tag?: string }[];
}

export function operate(
  { app: { project, domain, name } }: AppView,
  verb: "start" | "stop" | "restart" | "rollback" | "traffic",
  options?: Options,
) {
  return post<AppView>(`/wingbeat/apps/${verb}`, { project, domain, name, ...options });
}
