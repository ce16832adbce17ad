import { createContext, use, useCallback } from "react";
import { useUrlState } from "../lib/location";

export const ROOT_ACTION = "a0";

/** On a narrow screen, the action's panel is below the timeline. */
export const revealAction = () => document.getElementById("action")?.scrollIntoView({ block: "nearest" });

export const revealExplorer = () => document.getElementById("explorer")?.scrollIntoView({ block: "nearest" });

/** The action that a run opens on: in a failed run the one that failed first. */
export const DefaultAction = createContext(ROOT_ACTION);

/** The action whose details are shown. Links from earlier releases name it with `under`. */
export function useSelected() {
  const [{ i, under }, update] = useUrlState();
  const otherwise = use(DefaultAction);
  const select = useCallback((id: string) => update({ i: id, attempt: undefined }, "push"), [update]);
  return [i || under || otherwise, select] as const;
}
