import { Group, Stack } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useMayAdminister, useSession } from "../api/session";
import type { User } from "../api/types";
import { contains, dateTime } from "../lib/format";
import { useUrlState } from "../lib/location";
import { DataTable } from "../ui/DataTable";
import { useNow } from "../ui/Elapsed";
import { Page } from "../ui/layout";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded, Loading } from "../ui/states";
import { AddKey, AddUser, Remove, Revoke, rolesOf, SetRole, users } from "./operations";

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
  const operations = ({ name, roles }: User) =>
    isExternal(name) ? (
      <span className="dim">Managed by the identity provider</span>
    ) : (
      <Group gap="xs" wrap="nowrap">
        <SetRole name={name} roles={roles} />
        <AddKey name={name} />
        <Remove name={name} />
      </Group>
    );
  return (
    <Page title="Users" actions={<AddUser />}>
      <Group>
        <SearchBox label="Search users" value={q} onChange={(text) => update({ q: text })} />
      </Group>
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
    </Page>
  );
}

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
