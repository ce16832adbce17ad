import { useQuery } from "@tanstack/react-query";
import { post } from "../api/http";
import type { Backfill, Scope, Trigger } from "../api/types";
import { useScope } from "../lib/location";

export function callBackfills<T = Backfill>(
  verb: "list" | "create" | "cancel",
  scope: Scope,
  fields?: object,
  key?: string,
) {
  return post<T>(`/wingbeat/backfills/${verb}`, { ...scope, ...fields }, key);
}

/** Newest first. */
export function useBackfills({ task, name }: Trigger) {
  const scope = useScope();
  return useQuery({
    queryKey: ["backfills", scope],
    queryFn: () => callBackfills<Backfill[]>("list", scope),
    select: (all) => all.filter((each) => each.task === task && each.trigger === name).reverse(),
  });
}
