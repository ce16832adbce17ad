import { keepPreviousData } from "@tanstack/react-query";
import { useResource } from "../api/queries";
import { useNamed } from "../lib/location";

/** An action's code changes only in that it gets a failed line when the action has `ended`. */
export function useCode(action: string, ended: boolean, file?: string, attempt?: string) {
  const run = useNamed();
  return useResource(
    "code",
    { run: run.name, action, file, attempt },
    {
      queryKey: ["code", run, action, ended, file ?? "", attempt ?? ""],
      refetchInterval: false,
      staleTime: Infinity,
      placeholderData: keepPreviousData,
    },
  );
}
