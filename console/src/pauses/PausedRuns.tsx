import { useMayRun } from "../api/session";
import { pagePath, useScope } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { Link } from "../ui/links";
import { When } from "../ui/When";
import { PauseButton } from "./PauseButton";
import { targetKey, usePauses } from "./pauses";

export function PausedRuns() {
  const { project, domain } = useScope();
  const mayRun = useMayRun()(project);
  const pauses = usePauses().filter(({ run }) => run?.project === project && run.domain === domain);
  return (
    pauses.length > 0 && (
      <Section title="Paused runs">
        <DataTable
          rows={pauses}
          rowKey={targetKey}
          columns={[
            ["Run", ({ run }) => run && <Link href={pagePath(run, "runs", run.run)}>{run.run}</Link>, 190],
            ["Since", ({ since }) => <When at={since} />, 110],
            ["By", ({ by }) => by],
            ["Reason", ({ reason }) => reason],
            mayRun && ["Actions", (pause) => <PauseButton target={pause} />, 110],
          ]}
        />
      </Section>
    )
  );
}
