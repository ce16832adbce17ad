import "./run.css";
import { useQuery } from "@tanstack/react-query";
import { useMemo } from "react";
import { ActionPanel } from "../action/ActionPanel";
import { flyte } from "../api/flyte";
import { useNamed, useUrlState } from "../lib/location";
import { isTerminal } from "../lib/phases";
import { RunPause } from "../pauses/PauseNotices";
import { Page } from "../ui/layout";
import { Loaded } from "../ui/states";
import { Explorer } from "./Explorer";
import { RunControls } from "./RunControls";
import { RunFacts } from "./RunFacts";
import { buildTree, type Tree } from "./tree";
import { useActions } from "./useActions";
import { useSelected } from "./useSelected";

export function RunPage() {
  const runId = useNamed();
  const [selected] = useSelected();
  const [{ tab }] = useUrlState();
  const actions = useActions();
  const { data } = useQuery({
    queryKey: ["run", runId],
    queryFn: () => flyte.runs("getRunDetails", { runId }),
    refetchInterval: false,
  });
  const byId = actions.data?.byId;
  const tree = useMemo(() => byId && buildTree(byId.values()), [byId]);
  const run = data?.details;
  return (
    <Page
      title={runId.name}
      state={tree && stateOf(tree)}
      actions={run && tree && <RunControls run={run} tree={tree} />}
    >
      <Loaded query={actions}>
        {({ more }) =>
          tree && (
            <>
              <RunPause />
              <RunFacts run={run} root={tree.root.action} />
              <div className="run" data-tab={tab}>
                <Explorer tree={tree} loading={more} />
                <ActionPanel key={selected} name={selected} />
              </div>
            </>
          )
        }
      </Loaded>
    </Page>
  );
}

/** As in the list of runs. */
function stateOf({ root, nodes }: Tree) {
  const waits = !isTerminal(root.phase) && [...nodes.values()].some(({ action }) => action?.phase === "paused");
  return waits ? "needs-a-signal" : root.phase;
}
