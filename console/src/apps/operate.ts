import { post } from "../api/http";
import type { App } from "../api/types";

interface Options {
  revision?: number;
  shares?: { revision: number; percent?: number; tag?: string }[];
}

export function operate(
  { app: { project, domain, name } }: App,
  verb: "start" | "stop" | "rollback" | "traffic",
  options?: Options,
) {
  return post<App>(`/wingbeat/apps/${verb}`, { project, domain, name, ...options });
}
