import { Anchor } from "@mantine/core";
import type { FailedTask } from "../api/types";
import { useCode } from "../code/useCode";
import { visible } from "../lib/format";
import { useUrlState } from "../lib/location";
import type { Tree } from "./tree";
import { revealExplorer } from "./useSelected";

/** The task that failed first, as the terminal reports it: its error, its inputs and its line. */
export function FirstFailure({ failure, tree }: { failure: FailedTask; tree: Tree }) {
  const [, update] = useUrlState();
  const { action, task, attempts, error, inputs } = failure;
  const line = useCode(action, true).data?.failure;
  const values = Object.entries(inputs.values).map(([name, value]) => `${name} = ${JSON.stringify(value)}`);
  function showLine() {
    update({ view: "code", i: action, attempt: "", file: "" }, "push");
    setTimeout(revealExplorer);
  }
  return (
    <section className="notice first-failure" data-state="failed" aria-label="First failure">
      <div>
        <b>
          {visible(task)}
          {tree.nodes.get(action)?.suffix}
        </b>{" "}
        {action === tree.root.id ? "failed" : "failed first"}
        {attempts > 1 && `, after ${attempts} attempts`}: {visible(error)}
      </div>
      {(values.length > 0 || inputs.problem) && (
        <div>
          Inputs: <code>{visible(inputs.problem || values.join(", "))}</code>
        </div>
      )}
      {line && (
        <div>
          <Anchor component="button" inherit underline="always" onClick={showLine}>
            {visible(line.file)}, line {line.number}
          </Anchor>
          : <code>{visible(line.text)}</code>
        </div>
      )}
    </section>
  );
}
