import { useQuery } from "@tanstack/react-query";
import { lazy } from "react";
import { flyte } from "../api/flyte";
import { ONCE } from "../api/queries";
import { rerunRequest } from "../launch/requests";
import { useScope } from "../lib/location";
import { Dialog } from "../ui/Dialog";
import { Loaded } from "../ui/states";

const Launch = lazy(() => import("../launch/Launch"));

interface Call {
  run: string;
  action: string;
}

/** Starts a run of just this call, with its code and its run's settings. */
export function RerunCall({ task, ...call }: Call & { task: string }) {
  return (
    <Dialog label="Rerun" title={`Rerun ${task} of ${call.run}`}>
      {() => <Form {...call} />}
    </Dialog>
  );
}

function Form({ run, action: name }: Call) {
  const runId = { ...useScope(), name: run };
  const query = useQuery({
    queryKey: ["call", runId, name],
    async queryFn() {
      const [ofRun, ofAction] = await Promise.all([
        flyte.runs("getRunDetails", { runId }),
        flyte.runs("getActionDetails", { actionId: { run: runId, name } }),
      ]);
      return { runSpec: ofRun.details?.runSpec, action: ofAction.details };
    },
    ...ONCE,
  });
  return (
    <Loaded query={query}>
      {(call) => <Launch spec={call.action?.task ?? {}} prepare={() => rerunRequest(call, "RELATION_TYPE_RERUN")} />}
    </Loaded>
  );
}
