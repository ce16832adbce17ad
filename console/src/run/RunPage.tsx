import "./run.css";
import { useQuery } from "@tanstack/react-query";
import { useMemo } from "react";
import { ActionPanel } from "../action/ActionPanel";
import { flyte } from "../api/flyte";
import { useNamed, useUrlState } from "../lib/location";
import { isFailure, isTerminal } from "../lib/phases";
import { RunPause } from "../pauses/PauseNotices";
import { Page } from "../ui/layout";
import { Loaded } from "../ui/states";
import { Explorer } from "./Explorer";
import { RunControls } from "./RunControls";
import { RunFacts } from "./RunFacts";
import { RunFailure } from "./RunFailure";
import { buildTree, type Tree } from "./tree";
import { useActions } from "./useActions";
import { useOutcome } from "./useOutcome";
import { DefaultAction, ROOT_ACTION, useSelected } from "./useSelected";

export function RunPage() {
  const runId = useNamed();
  const actions = useActions();
  const { data } = useQuery({
    queryKey: ["run", runId],
    queryFn: () => flyte.runs("getRunDetails", { runId }),
    refetchInterval: false,
  });
  const byId = actions.data?.byId;
  const tree = useMemo(() => byId && buildTree(byId.values()), [byId]);
  const run = data?.details;
  const failed = !!tree && isFailure(tree.root.phase);
  const outcome = useOutcome(failed);
  const failure = outcome.data?.failures[0];
  return (
    <Page
      title={runId.name}
      state={tree && stateOf(tree)}
      actions={run && tree && <RunControls run={run} tree={tree} first={failure?.action} />}
    >
      <Loaded query={actions}>
        {({ more }) =>
          tree && (
            <DefaultAction value={failure?.action ?? ROOT_ACTION}>
              <RunPause />
              {outcome.data?.failures.map((each, index) => (
                <RunFailure key={each.action} failure={each} tree={tree} later={index > 0} />
              ))}
              <RunFacts run={run} tree={tree} />
              <Panes tree={tree} loading={more} />
            </DefaultAction>
          )
        }
      </Loaded>
    </Page>
  );
}

function Panes({ tree, loading }: { tree: Tree; loading: boolean }) {
  const [selected] = useSelected();
  const [{ tab }] = useUrlState();
  return (
    <div className="run" data-tab={tab}>
      <Explorer tree={tree} loading={loading} />
      <ActionPanel key={selected} name={selected} suspended={tree.nodes.get(selected)?.phase === "suspended"} />
    </div>
  );
}

/** As in the list of runs. */
function stateOf({ root, nodes }: Tree) {
  const waits = !isTerminal(root.phase) && [...nodes.values()].some(({ action }) => action?.phase === "paused");
  return waits ? "paused" : (root.action?.phase ?? root.phase);
}
