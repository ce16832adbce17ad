import { useResource } from "../api/queries";
import { usePathParams } from "../lib/location";
import { RunList } from "../runs/RunList";
import { Page, Section } from "../ui/layout";
import { Empty, Loaded } from "../ui/states";
import { BackfillTable } from "./BackfillTable";
import { History } from "./History";
import { IrregularTicks } from "./IrregularTicks";
import { Overlap } from "./Overlap";
import { Schedule } from "./Schedule";
import { TriggerTable } from "./TriggerTable";

/** All triggers, or one with its runs. */
export default function TriggersPage() {
  const { task, name } = usePathParams();
  const query = useResource("triggers", { task });
  const shown = query.data?.find((each) => each.name === name);
  return (
    <Page title={name ?? "Triggers"}>
      <Loaded query={query}>
        {(triggers) => <TriggerTable triggers={triggers.filter((each) => !name || each.name === name)} />}
      </Loaded>
      {shown?.scheduled && <Schedule {...shown} />}
      {shown && <BackfillTable {...shown} />}
      {shown && <Overlap {...shown} />}
      {name && <IrregularTicks trigger={`${task}/${name}`} zone={shown?.zone ?? "UTC"} />}
      {shown && <History trigger={`${task}/${name}`} />}
      {name && (
        <Section title="Runs">
          <RunList of={{ task, trigger: name }} empty={<Empty title="This trigger has started no runs." />} />
        </Section>
      )}
    </Page>
  );
}
