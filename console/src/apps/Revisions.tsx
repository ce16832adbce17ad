import { Group, NumberInput, Progress, Text } from "@mantine/core";
import type { AppDetails, AppView } from "../api/types";
import { dateTime } from "../lib/format";
import { DataTable } from "../ui/DataTable";
import { Confirm, type Fields } from "../ui/Dialog";
import { Section } from "../ui/layout";
import { NewTabLink } from "../ui/links";
import { operate } from "./operate";

const shareOf = (app: AppView, number: number) => app.traffic.find(({ revision }) => revision === number);

export function Revisions({ view: app, revisions, mayRun }: AppDetails & { mayRun: boolean }) {
  const older = revisions.map(({ number }) => number).filter((number) => number !== app.revision);
  const editable = mayRun && older.length > 0;
  return (
    <Section title="Revisions" actions={editable && <SplitTraffic app={app} older={older} />}>
      <DataTable
        rows={revisions}
        rowKey={({ number }) => String(number)}
        maxHeight={320}
        columns={[
          ["Revision", ({ number }) => `${number}${number === app.serving ? " (serving)" : ""}`],
          ["Traffic", ({ number }) => <Share {...shareOf(app, number)} />],
          ["Reason", ({ reason }) => reason],
          ["Created", ({ created }) => dateTime(created)],
          ["By", ({ user }) => user],
          editable && [
            "Actions",
            ({ number }) => older.includes(number) && <RollBack app={app} revision={number} />,
            110,
          ],
        ]}
      />
    </Section>
  );
}

function Share({ percent = 0, tags = {} }: Partial<AppView["traffic"][number]>) {
  return (
    <Group gap="xs">
      <Progress w={120} value={percent} aria-label="Share of traffic" />
      <span>{percent}%</span>
      {Object.entries(tags).map(([tag, url]) => (
        <NewTabLink key={tag} href={url}>
          {tag}
        </NewTabLink>
      ))}
    </Group>
  );
}

function RollBack({ app, revision }: { app: AppView; revision: number }) {
  return (
    <Confirm
      label="Roll back"
      title={`Roll back to revision ${revision}?`}
      perform={(_, key) => operate(app, "rollback", key, { revision })}
    >
      <Text>Its specification is deployed as a new revision.</Text>
    </Confirm>
  );
}

function SplitTraffic({ app, older }: { app: AppView; older: number[] }) {
  function save(fields: Fields, key: string) {
    const percents = older.map((revision) => ({ revision, percent: Number(fields[revision]) }));
    const tagged = app.traffic.flatMap(({ revision, tags }) => Object.keys(tags).map((tag) => ({ revision, tag })));
    return operate(app, "traffic", key, { shares: [...percents.filter(({ percent }) => percent), ...tagged] });
  }
  return (
    <Confirm label="Split traffic" title="Split traffic" perform={save}>
      <Text>The newest revision, {app.revision}, gets the rest.</Text>
      {older.map((number) => (
        <NumberInput
          key={number}
          name={String(number)}
          label={`Revision ${number} (%)`}
          defaultValue={shareOf(app, number)?.percent ?? 0}
          allowDecimal={false}
          allowNegative={false}
          hideControls
        />
      ))}
    </Confirm>
  );
}
