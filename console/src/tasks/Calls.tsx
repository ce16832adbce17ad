import { queryString } from "../api/http";
import { useResource } from "../api/queries";
import type { CallsInRun, Scope } from "../api/types";
import { duration } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { Link } from "../ui/links";
import { When } from "../ui/When";

export const callsPath = (scope: Scope, { run, name }: CallsInRun) =>
  pagePath(scope, "runs", run) + queryString({ q: name });

/** The recent runs in which other tasks called this one. */
export function Calls({ task }: { task: string }) {
  const scope = useScope();
  const { data } = useResource("calls", { task }, { refetchInterval: 10_000 });
  const runs = data?.[0]?.runs.filter(({ name }) => name) ?? [];
  return (
    runs.length > 0 && (
      <Section title="Calls from other tasks">
        <DataTable
          rows={runs}
          columns={[
            ["Run", (each) => <Link href={callsPath(scope, each)}>{each.run}</Link>],
            ["Calls", ({ calls }) => calls.toLocaleString()],
            ["Failed", ({ failed }) => failed.toLocaleString()],
            ["Mean duration", ({ mean_ms: mean }) => mean !== null && duration(mean)],
            ["Last call", ({ last }) => <When at={last} />],
          ]}
        />
      </Section>
    )
  );
}
