import { useResource } from "../api/queries";
import { dateTimeIn } from "../lib/format";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { Link } from "../ui/links";

/** The ticks of a trigger that did not start their run on time. Nothing if there are none. */
export function IrregularTicks({ trigger, zone }: { trigger: string; zone: string }) {
  const scope = useScope();
  const { data: ticks } = useResource("ticks", { trigger });
  if (!ticks?.length) return null;
  return (
    <Section title="Late, skipped, missed and failed ticks">
      <DataTable
        rows={ticks}
        rowKey={({ due }) => due}
        maxHeight={300}
        columns={[
          [
            `Due (${zone})`,
            ({ first, due }) => (first === due ? "" : `${dateTimeIn(zone, first)} to `) + dateTimeIn(zone, due),
          ],
          ["Outcome", ({ outcome }) => outcome, 90],
          ["Run", ({ run }) => run && <Link href={pagePath(scope, "runs", run)}>{run}</Link>],
          ["Detail", ({ detail }) => detail],
        ]}
      />
    </Section>
  );
}
