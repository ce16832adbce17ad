import { NativeSelect, Text, TextInput } from "@mantine/core";
import { useState } from "react";
import { post } from "../api/http";
import { useProjects } from "../api/projects";
import { useSession } from "../api/session";
import type { IssuedKey, Key, Offboarded, User } from "../api/types";
import { Confirm, Unchanged, type Fields } from "../ui/Dialog";
import { CodeBlock } from "../ui/layout";
import { NewKey } from "../ui/NewKey";
import { Notice } from "../ui/states";

export const users = <T,>(verb: string, request: object = {}, key?: string) =>
  post<T>(`/wingbeat/users/${verb}`, request, key);

type Access = Pick<User, "name" | "roles">;

const ROLES = ["none", "viewer", "runner", "admin"];

const roles = ({ project = "", role }: Fields) => ({ [project]: role });
const lifetime = ({ days }: Fields) => (days ? Number(days) * 86_400 : null);

export const rolesOf = ({ roles }: Pick<User, "roles">) =>
  Object.entries(roles)
    .map(([project, role]) => `${role} in ${project === "*" ? "all projects" : project}`)
    .join(", ") || "No roles";

function Issued({ name, value }: { name: string; value: string }) {
  return (
    <NewKey value={value}>
      <Text>
        It logs {name} in to this console, and is a bearer token for the API. For a folder that also configures the
        flyte CLI, run:
      </Text>
      <CodeBlock text={`wingbeat users add-key ${name}`} />
    </NewKey>
  );
}

export function AddUser() {
  async function add(fields: Fields, key: string) {
    const name = fields.name?.trim() ?? "";
    const issued = await users<IssuedKey>("add", { name, roles: roles(fields), expires_in: lifetime(fields) }, key);
    return <Issued name={name} value={issued.key} />;
  }
  return (
    <Confirm primary label="Add user" title="Add a user" perform={add}>
      <TextInput name="name" label="Name" required autoComplete="off" data-autofocus />
      <RoleFields />
      <Lifetime />
    </Confirm>
  );
}

export function AddKey({ name }: { name: string }) {
  async function add(fields: Fields, key: string) {
    const issued = await users<IssuedKey>("add-key", { name, expires_in: lifetime(fields) }, key);
    return <Issued name={name} value={issued.key} />;
  }
  return (
    <Confirm label="Add key" title={`Add a key for ${name}`} perform={add}>
      <Text>Earlier keys stay valid.</Text>
      <Lifetime />
    </Confirm>
  );
}

export function SetRole(user: Access) {
  const { name } = user;
  async function setRole(fields: Fields, key: string) {
    const held = await users<User["roles"]>("set-role", { name, roles: roles(fields) }, key);
    return `The access of ${name} is now: ${rolesOf({ roles: held })}.`;
  }
  return (
    <Confirm label="Set role" title={`Change the access of ${name}`} perform={setRole}>
      <RoleFields user={user} />
      <OwnAccount name={name} />
    </Confirm>
  );
}

export function Revoke({ user: name, id }: Key) {
  async function revoke(_: Fields, key: string) {
    const count = await users<number>("revoke", { name, key: id }, key);
    return count ? `Revoked ${id} of ${name}.` : <Unchanged>{`Someone had already revoked ${id}.`}</Unchanged>;
  }
  return (
    <Confirm danger label="Revoke" title={`Revoke ${id} of ${name}?`} perform={revoke}>
      <Text>Clients and browsers that use it lose access. Runs continue.</Text>
      <OwnAccount name={name} />
    </Confirm>
  );
}

export function Remove({ name }: { name: string }) {
  async function remove(_: Fields, key: string) {
    const { app_keys, continuing } = await users<Offboarded>("remove", { name }, key);
    return [
      `Removed ${name}.`,
      ...app_keys.map((appKey) => `Revoked app key: ${appKey}`),
      ...continuing.map((work) => `Still active: ${work}`),
    ].join("\n");
  }
  return (
    <Confirm danger label="Remove" title={`Remove ${name}?`} perform={remove}>
      <Text>This revokes their keys and the app keys that they created. Their runs, triggers and apps continue.</Text>
      <OwnAccount name={name} />
    </Confirm>
  );
}

function OwnAccount({ name }: { name: string }) {
  return useSession()?.user === name && <Notice state="waiting">This is your own account. You may lose access.</Notice>;
}

/** For an existing user, the fields start at a role that they have. */
function RoleFields({ user }: { user?: Access }) {
  const preferred = useSession()?.project ?? "";
  const held = new Map(Object.entries(user?.roles ?? {}));
  const projects = new Set([preferred, ...useProjects().map(({ id = "" }) => id), ...held.keys()]);
  projects.delete("*");
  const everywhere = held.get("*") ?? "none";
  const roleIn = (project: string) => held.get(project) ?? everywhere;
  const [project, setProject] = useState(["*", preferred, ...held.keys()].find((id) => held.has(id)) ?? preferred);
  const [role, setRole] = useState(held.get(project) ?? "runner");
  const higher = [...held].filter(([id, kept]) => id !== "*" && ROLES.indexOf(kept) > ROLES.indexOf(role));
  return (
    <>
      <NativeSelect
        name="project"
        size="sm"
        label="Project"
        data={[...projects, { value: "*", label: "All projects" }]}
        value={project}
        onChange={({ target }) => {
          setProject(target.value);
          if (user) setRole(roleIn(target.value));
        }}
      />
      <NativeSelect
        name="role"
        size="sm"
        label="Role"
        description="Viewers look, runners also start and stop work, and admins also manage secrets and keys."
        data={user ? ROLES : ROLES.slice(1)}
        value={role}
        onChange={({ target }) => setRole(target.value)}
      />
      {project !== "*" && ROLES.indexOf(role) < ROLES.indexOf(everywhere) && (
        <Notice state="waiting">
          {user?.name} stays {everywhere} in {project}, because the higher role counts. Lower their role in all projects
          too.
        </Notice>
      )}
      {project === "*" && higher.length > 0 && (
        <Notice state="waiting">
          {user?.name} stays {higher.map(([id, kept]) => `${kept} in ${id}`).join(", ")}. Lower that in each project.
        </Notice>
      )}
    </>
  );
}

function Lifetime() {
  return (
    <TextInput name="days" type="number" min={1} max={36_500} label="Days until the key expires" placeholder="Never" />
  );
}
