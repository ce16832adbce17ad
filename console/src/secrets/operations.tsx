import { Group, NativeSelect, Text, TextInput } from "@mantine/core";
import type { SecretJson, SecretSpecJson } from "flyteidl2/secret/definition_pb";
import { useState } from "react";
import { flyte } from "../api/flyte";
import { AlreadyExists, NotFound } from "../api/http";
import { useMayAdminister } from "../api/session";
import { useScope } from "../lib/location";
import { Confirm, type Fields } from "../ui/Dialog";

const MAX_BYTES = 2 ** 20;

async function specOf({ value, file }: { value?: string; file?: unknown }): Promise<SecretSpecJson> {
  const chosen = file instanceof File && file.name ? file : undefined;
  if (!chosen === !value) throw new Error("Either enter a value or choose a file.");
  if (!chosen) return { stringValue: value };
  if (chosen.size > MAX_BYTES) throw new Error(`${chosen.name} is larger than 1 MiB, the limit of a secret.`);
  const bytes = new Uint8Array(await chosen.arrayBuffer());
  return { binaryValue: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) };
}

function ValueFields() {
  const [multiline, setMultiline] = useState(false);
  return (
    <>
      <TextInput
        name="value"
        type="password"
        label="Value"
        autoComplete="new-password"
        error={multiline && "This field would drop the line breaks of the pasted text. Choose a file instead."}
        onChange={() => setMultiline(false)}
        onPaste={(event) => {
          if (!event.clipboardData.getData("text").trim().includes("\n")) return;
          event.preventDefault();
          setMultiline(true);
        }}
      />
      <TextInput
        name="file"
        type="file"
        variant="unstyled"
        label="Or a file"
        description="For certificates and other text of several lines."
      />
    </>
  );
}

export function CreateSecret() {
  const { project, domain } = useScope();
  const everywhere = useMayAdminister()("*");
  const scopes = new Map<string, object>([[`${project}/${domain}`, { project, domain }]]);
  if (everywhere) scopes.set(`All projects in ${domain}`, { domain }).set("All projects and domains", {});
  async function create({ name = "", scope = "", ...fields }: Fields, key: string) {
    try {
      const id = { ...scopes.get(scope), name };
      await flyte.secrets("createSecret", { id, secretSpec: await specOf(fields) }, key);
      return `Created ${name} of ${scopeOf(id)}.`;
    } catch (error) {
      if (!(error instanceof AlreadyExists)) throw error;
      const message = `This scope already has a secret "${name}". To change its value, press Replace in its row.`;
      throw new Error(message, { cause: error });
    }
  }
  return (
    <Confirm primary label="Create secret" title="Create a secret" perform={create}>
      <TextInput name="name" label="Name" required autoComplete="off" data-autofocus />
      <NativeSelect name="scope" size="sm" label="Scope" data={[...scopes.keys()]} />
      <ValueFields />
    </Confirm>
  );
}

function scopeOf({ project, domain }: SecretJson["id"] = {}): string {
  if (project) return `${project}/${domain ?? "all domains"}`;
  return domain ? `all projects in ${domain}` : "all projects and domains";
}

export function ChangeSecret({ id, secretMetadata }: SecretJson) {
  const secret = `${id?.name ?? ""} of ${scopeOf(id)}`;
  function explain(error: unknown): never {
    if (!(error instanceof NotFound)) throw error;
    throw new Error(`Someone has deleted ${secret} in the meantime. Nothing was changed.`, { cause: error });
  }
  async function replace(fields: Fields, key: string) {
    const secretSpec = { ...(await specOf(fields)), type: secretMetadata?.type };
    await flyte.secrets("updateSecret", { id, secretSpec }, key).catch(explain);
    return `Replaced ${secret}.`;
  }
  async function remove(_: Fields, key: string) {
    // If it is gone, the request says whether that was by an earlier press of this button.
    const { secret: now } = await flyte.secrets("getSecret", { id }).catch((error: unknown) => {
      if (error instanceof NotFound) return { secret: undefined };
      throw error;
    });
    if (now && now.secretMetadata?.createdTime !== secretMetadata?.createdTime)
      throw new Error(`Someone has created ${secret} anew in the meantime. Nothing was changed.`);
    await flyte.secrets("deleteSecret", { id }, key).catch(explain);
    return `Deleted ${secret}.`;
  }
  return (
    <Group gap="xs" wrap="nowrap">
      <Confirm label="Replace" title={`Replace ${secret}`} perform={replace}>
        <Text>Tasks and apps get the new value when they next start.</Text>
        <ValueFields />
      </Confirm>
      <Confirm danger label="Delete" title={`Delete ${secret}?`} perform={remove}>
        <Text>Tasks and apps that request it will fail to start, unless a wider scope has a secret of this name.</Text>
      </Confirm>
    </Group>
  );
}
