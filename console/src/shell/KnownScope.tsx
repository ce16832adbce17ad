import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { flyte } from "../api/flyte";
import { NotFound } from "../api/http";
import { useScope } from "../lib/location";
import { Page } from "../ui/layout";
import { Failure } from "../ui/states";

/** Listings of a project or domain that does not exist are merely empty, which would hide a typo in the URL. */
export function KnownScope({ children }: { children: ReactNode }) {
  const { project, domain } = useScope();
  const { data, error } = useQuery({
    queryKey: ["project", project],
    queryFn: () => flyte.projects("getProject", { id: project }),
    enabled: !!project,
    refetchInterval: false,
  });
  if (error instanceof NotFound)
    return (
      <Page title="Project not found">
        <Failure error={error} />
      </Page>
    );
  const domains = data?.project?.domains?.map(({ id }) => id) ?? [domain];
  // A domain that was removed from the settings may still have runs.
  return (
    <>
      {!domains.includes(domain) && (
        <div className="page">
          <Failure error={new Error(`There is no domain "${domain}". This server has: ${domains.join(", ")}.`)} />
        </div>
      )}
      {children}
    </>
  );
}
