import { Button } from "@mantine/core";
import type { RunDetailsJson } from "flyteidl2/workflow/run_definition_pb";
import { lazy, useMemo } from "react";
import { useMayRun } from "../api/session";
import { rerunRequest } from "../launch/requests";
import { BUILD_TASK } from "../lib/builds";
import { pagePath, useGo, useNamed, useUrlState } from "../lib/location";
import { isTerminal } from "../lib/phases";
import { PauseButton } from "../pauses/PauseButton";
import { runTarget } from "../pauses/pauses";
import { Abort, abortRun } from "../runs/Abort";
import { Dialog } from "../ui/Dialog";
import { firstFailure } from "./analysis";
import { Recover } from "./Recover";
import type { Node, Tree } from "./tree";
import { revealAction } from "./useSelected";

const Launch = lazy(() => import("../launch/Launch"));

interface Props {
  run: RunDetailsJson;
  tree: Tree;
  /** The action that made the run fail, if it has. */
  first?: string;
}

export function RunControls({ run, tree, first }: Props) {
  const runId = useNamed();
  const mayRun = useMayRun()(runId.project);
  const go = useGo();
  const [{ recover }, update] = useUrlState();
  const failure = useMemo(() => tree.nodes.get(first ?? "") ?? firstFailure(tree), [tree, first]);
  const paused = useMemo(() => [...tree.nodes.values()].find((node) => node.action?.phase === "paused"), [tree]);
  function jump({ id }: Node) {
    update({ i: id, attempt: "", tab: "", show: "", q: "", error: "" }, "push");
    revealAction(); // It may be selected already.
  }
  const { phase } = tree.root;
  const isBuild = run.action?.metadata?.task?.id?.name === BUILD_TASK;
  const isFailedBuild = isBuild && isTerminal(phase) && phase !== "succeeded";
  const mayRepeat = mayRun && !isFailedBuild && run.action?.metadata?.source !== "RUN_SOURCE_TRACKED";
  return (
    <>
      {paused && (
        <Button color="violet" onClick={() => jump(paused)}>
          Jump to signal
        </Button>
      )}
      {failure && (
        <Button variant="default" onClick={() => jump(failure)}>
          Jump to first failure
        </Button>
      )}
      <Button variant="default" onClick={() => go(pagePath(runId, "runs", runId.name, "compare"))}>
        Compare
      </Button>
      {mayRepeat && !isTerminal(phase) && <PauseButton target={runTarget(runId)} />}
      {mayRun && !isTerminal(phase) && (
        <Abort label="Abort" title={`Abort ${runId.name}?`} abort={(reason, key) => abortRun(runId, reason, key)} />
      )}
      {mayRepeat && isTerminal(phase) && (failure ?? phase === "aborted") && (
        <Dialog
          label="Recover"
          title={`Recover ${runId.name}?`}
          initiallyOpen={!!recover}
          onOpen={() => recover && update({ recover: "" })}
        >
          {(close) => <Recover run={run} close={close} />}
        </Dialog>
      )}
      {mayRepeat && (
        <Dialog primary label="Rerun" title={`Rerun ${runId.name}`}>
          {() => <Launch spec={run.action?.task ?? {}} prepare={() => rerunRequest(run, "RELATION_TYPE_RERUN")} />}
        </Dialog>
      )}
    </>
  );
}
