import { useCallback } from "react";
import { useUrlState } from "../lib/location";

export const ROOT_ACTION = "a0";

/** On a narrow screen, the action's panel is below the timeline. */
export const revealAction = () => document.getElementById("action")?.scrollIntoView({ block: "nearest" });

/** The action whose details are shown. Links from earlier releases name it with `under`. */
export function useSelected() {
  const [{ i, under }, update] = useUrlState();
  const select = useCallback((id: string) => update({ i: id, attempt: undefined }, "push"), [update]);
  return [i || under || ROOT_ACTION, select] as const;
}
