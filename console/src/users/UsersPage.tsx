import { Group, Stack, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { useMayAdminister, useSession } from "../api/session";
import type { Offboarded, User } from "../api/types";
import { contains, dateTime, visible } from "../lib/format";
import { useUrlState } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { useNow } from "../ui/Elapsed";
import { CodeBlock, Page } from "../ui/layout";
import { NewKey } from "../ui/NewKey";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded, Loading, Notice } from "../ui/states";
import { AddKey, AddUser, Remove, Revoke, SetRole, users, type Issued } from "./operations";

/** The identity provider's users have sessions in place of keys, and get their roles from its groups. */
const isExternal = (name: string) => name.includes(":");

export default function UsersPage() {
  const session = useSession();
  const admin = useMayAdminister()("*");
  if (session?.user && admin) return <Users />;
  const reason = session?.user
    ? "Managing users needs the admin role in all projects. Ask an admin to change a role or a key."
    : "This server has no users, because it was started without --auth.";
  return <Page title="Users">{session ? <Empty title={reason} /> : <Loading />}</Page>;
}

function Users() {
  const query = useQuery({ queryKey: ["users"], queryFn: () => users<User[]>("list"), refetchInterval: 10_000 });
  const [{ q }, update] = useUrlState();
  const [issued, setIssued] = useState<Issued>();
  const [removed, setRemoved] = useState("");
  const operations = ({ name, roles }: User) =>
    isExternal(name) ? (
      <span className="dim">Managed by the identity provider</span>
    ) : (
      <Group gap="xs" wrap="nowrap">
        <SetRole name={name} roles={roles} />
        <AddKey name={name} onIssued={setIssued} />
        <Remove name={name} onRemoved={(result) => setRemoved(removal(name, result))} />
      </Group>
    );
  return (
    <Page title="Users" actions={<AddUser onIssued={setIssued} />}>
      <Group>
        <SearchBox label="Search users" value={q} onChange={(text) => update({ q: text })} />
      </Group>
      {removed && <Notice state="succeeded">{visible(removed)}</Notice>}
      <Loaded query={query}>
        {(everyone) => (
          <DataTable
            rows={everyone.filter(({ name }) => contains(name, q))}
            rowKey={({ name }) => name}
            empty={<Empty title="No users match." />}
            columns={[
              ["Name", ({ name }) => name],
              ["Roles", rolesOf],
              ["Active keys", (user) => <Keys {...user} />],
              ["Actions", operations, 310],
            ]}
          />
        )}
      </Loaded>
      {issued && (
        <NewKey value={issued.key} onClose={() => setIssued(undefined)}>
          <Text>
            It logs {issued.name} in to this console, and is a bearer token for the API. For a folder that also
            configures the flyte CLI, run:
          </Text>
          <CodeBlock text={`wingbeat users add-key ${issued.name}`} />
        </NewKey>
      )}
    </Page>
  );
}

const rolesOf = ({ roles }: User) =>
  Object.entries(roles)
    .map(([project, role]) => `${role} in ${project === "*" ? "all projects" : project}`)
    .join(", ") || "No roles";

const removal = (name: string, { app_keys, continuing }: Offboarded) =>
  [
    `Removed ${name}.`,
    ...app_keys.map((key) => `Revoked app key: ${key}`),
    ...continuing.map((work) => `Still active: ${work}`),
  ].join("\n");

function Keys({ name, keys }: User) {
  const now = useNow(true, 60_000);
  const active = keys.filter((key) => !key.revoked_at && !(key.expires_at && Date.parse(key.expires_at) <= now));
  return (
    <Stack gap={6}>
      {!active.length && "No active keys"}
      {active.map((key) => (
        <Group key={key.id} gap="xs" wrap="nowrap" justify="space-between" miw={260}>
          <div title={`Created ${dateTime(key.created_at)}`}>
            {isExternal(name) && "Session "}
            {key.id}
            <div className="dim">{key.expires_at ? `Expires ${dateTime(key.expires_at)}` : "Never expires"}</div>
          </div>
          <Revoke {...key} />
        </Group>
      ))}
    </Stack>
  );
}
