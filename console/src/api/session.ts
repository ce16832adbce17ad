import { useQuery } from "@tanstack/react-query";
import { get } from "./http";
import type { Session } from "./types";

export const sessionQuery = {
  queryKey: ["session"],
  queryFn: () => get<Session>("/wingbeat/v1/session", AbortSignal.timeout(10_000)),
};

export const useSession = () => useQuery({ ...sessionQuery, refetchInterval: false, staleTime: Infinity }).data;

export function useMayRun(): (project: string) => boolean {
  const roles = useSession()?.roles ?? {};
  return (project) => [roles[project], roles["*"]].some((role) => role === "runner" || role === "admin");
}

/** The project `*` stands for the whole server. */
export function useMayAdminister(): (project: string) => boolean {
  const roles = useSession()?.roles ?? {};
  return (project) => [roles[project], roles["*"]].includes("admin");
}

type Fact = "style_nonce" | "first_command" | "flyte_program" | "restart_command" | "data_folder" | "report_hosts";

export function pageFact(name: Fact): string {
  return document.querySelector<HTMLMetaElement>(`meta[name=${name}]`)?.content ?? "";
}
