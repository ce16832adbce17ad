import { Text, TextInput } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { post } from "../api/http";
import type { AppKey, NewAppKey } from "../api/types";
import { dateTime } from "../lib/format";
import { useNamed } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { Confirm, type Fields } from "../ui/Dialog";
import { Section } from "../ui/layout";
import { NewKey } from "../ui/NewKey";
import { Empty, Loaded } from "../ui/states";

const listKeys = () => post<AppKey[]>("/wingbeat/apps/keys", {});

export function AppKeys() {
  const app = useNamed();
  const query = useQuery({
    queryKey: ["app keys"],
    queryFn: listKeys,
    refetchInterval: 10_000,
  });
  const opensApp = (key: AppKey) =>
    !key.app || (key.app === app.name && key.project === app.project && key.domain === app.domain);
  async function issue({ key: name }: Fields, key: string) {
    const issued = await post<NewAppKey>("/wingbeat/apps/add-key", { ...app, key: name }, key);
    return (
      <NewKey value={issued.key}>
        <Text>Clients send it in the header Authorization: Bearer KEY.</Text>
      </NewKey>
    );
  }
  const add = (
    <Confirm label="Add key" title={`Add a key for ${app.name}`} perform={issue}>
      <TextInput name="key" label="Name" description="The app sees it as its caller." required data-autofocus />
    </Confirm>
  );
  return (
    <Section title="API keys" actions={add}>
      <Loaded query={query}>
        {(keys) => (
          <DataTable
            rows={keys.filter(opensApp)}
            rowKey={(key) => `${key.app}/${key.name}`}
            empty={<Empty title="This app has no API keys." />}
            columns={[
              ["Name", ({ name }) => name],
              ["Valid for", (key) => key.app || "All apps"],
              ["Created", ({ created_at }) => dateTime(created_at)],
              ["Created by", ({ created_by }) => created_by],
              ["Actions", (key) => <Revoke {...key} />, 110],
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}

function Revoke({ project, domain, app, name, created_at: created }: AppKey) {
  async function revoke(_: Fields, key: string) {
    const now = (await listKeys()).find(
      (each) => each.project === project && each.domain === domain && each.app === app && each.name === name,
    );
    if (now && now.created_at !== created)
      throw new Error(`Someone has replaced the key ${name} in the meantime. Nothing was changed.`);
    await post("/wingbeat/apps/remove-key", { project, domain, name: app, key: name }, key);
    return `Revoked ${name}.`;
  }
  return (
    <Confirm danger label="Revoke" title={`Revoke ${name}?`} perform={revoke}>
      <Text>Clients that use it lose access to {app || "all apps"}.</Text>
    </Confirm>
  );
}
