import { useQuery } from "@tanstack/react-query";
import { get } from "../api/http";
import { LIVE_MS, queryClient, resourceUrl } from "../api/queries";
import type { Action, Resources } from "../api/types";
import { useNamed } from "../lib/location";

const FIRST_PAGE = 100;
const PAGE = 5000;
const PAGE_GAP_MS = 100;

interface Actions {
  byId: Map<string, Action>;
  cursor: string;
  more: boolean;
  finished: boolean;
}

/** Loads a small page to show at once, then the rest of the run, and then only what changes. */
export function useActions() {
  const run = useNamed();
  const queryKey = ["actions", run];
  return useQuery<Actions>({
    queryKey,
    structuralSharing: false,
    async queryFn({ signal }) {
      const known = queryClient.getQueryData<Actions>(queryKey);
      const url = resourceUrl(run, "actions", {
        run: run.name,
        cursor: known?.cursor,
        limit: known ? PAGE : FIRST_PAGE,
      });
      const { actions, cursor, more } = await get<Resources["actions"]>(url, signal);
      const byId = known && !actions.length ? known.byId : new Map(known?.byId);
      for (const action of actions) byId.set(action.id, action);
      return { byId, cursor, more, finished: [...byId.values()].every((action) => action.end !== null) };
    },
    refetchInterval({ state: { data, error } }) {
      if (!data || error) return LIVE_MS;
      if (data.more) return PAGE_GAP_MS;
      // Each poll scans the run in the database, so large runs are polled less often.
      return !data.finished && Math.max(LIVE_MS, data.byId.size / 20);
    },
  });
}
