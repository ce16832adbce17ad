import { useQuery } from "@tanstack/react-query";
import { post } from "../api/http";
import type { AppView } from "../api/types";

/** Of all projects that the user may see. */
export function useApps(refetchInterval: number) {
  return useQuery({ queryKey: ["apps"], queryFn: () => post<AppView[]>("/wingbeat/apps/list", {}), refetchInterval });
}
