import { useResource } from "../api/queries";
import { useNamed } from "../lib/location";

/** What the terminal prints at the end of a run. It is asked for once the run has `failed`. */
export function useOutcome(failed: boolean) {
  const run = useNamed();
  return useResource("outcome", { run: run.name }, { enabled: failed, refetchInterval: false, staleTime: Infinity });
}
