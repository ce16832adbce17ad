import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { get, queryString, type Params } from "../api/http";
import { LIVE_MS } from "../api/queries";
import type { RunPage } from "../api/types";
import { useScope } from "../lib/location";

export function useRuns(filters: Params) {
  const url = `/wingbeat/v1/runs${queryString({ ...useScope(), ...filters })}`;
  return useQuery({
    queryKey: [url],
    queryFn: ({ signal }) => get<RunPage>(url, signal),
    placeholderData: keepPreviousData,
    refetchInterval: 2 * LIVE_MS,
  });
}
