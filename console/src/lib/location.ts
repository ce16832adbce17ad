import { useLocation, useParams, useRouter, type RouterHistory } from "@tanstack/react-router";
import { useCallback } from "react";
import { queryString, type Params } from "../api/http";
import type { Scope } from "../api/types";

type Strings = Partial<Record<string, string>>;

const useHistory = () => useRouter().history as RouterHistory;

export const usePathParams = (): Strings => useParams({ strict: false });

/** Both parts are empty on the home page, which spans all projects. */
export function useScope(): Scope {
  const { project = "", domain = "" } = usePathParams();
  return { project, domain };
}

/** The run, task, app or artifact that the URL names. */
export const useNamed = () => ({ ...useScope(), name: usePathParams().name ?? "" });

export function pagePath({ project, domain }: Scope, ...rest: string[]): string {
  return ["", "v2", "domain", domain, "project", project, ...rest].map(encodeURIComponent).join("/");
}

export const actionPath = (scope: Scope, run: string, action?: string) =>
  pagePath(scope, "runs", run) + queryString({ i: action });

export function useGo() {
  const history = useHistory();
  return (href: string) => history.push(href);
}

const parse = (search: string): Strings => Object.fromEntries(new URLSearchParams(search));

/** View state that is kept in the URL. An undefined or empty value removes its parameter. */
export function useUrlState() {
  const history = useHistory();
  const update = useCallback(
    (changes: Params, how: "push" | "replace" = "replace") => {
      const { pathname, search } = history.location;
      history[how](pathname + queryString({ ...parse(search), ...changes }));
    },
    [history],
  );
  return [parse(useLocation().searchStr), update] as const;
}
