/** Editors of single values. */
import type { JsonValue } from "@bufbuild/protobuf";
import { Checkbox, NativeSelect, Textarea, TextInput } from "@mantine/core";
import { parse } from "lossless-json";
import { useState } from "react";
import { DateField } from "./DateField";
import { FileField } from "./FileField";
import { exactNumber } from "./numbers";
import { choicesOf, isObject, same, type Schema } from "./schema";

export interface FieldProps {
  id: string;
  name: string;
  /** The name is only for screen readers. */
  unlabelled?: boolean;
  /** It is inside an object that replaces a default, so its own fields have the defaults of their class. */
  replaced?: boolean;
  schema: Schema;
  value: JsonValue;
  onChange: (value: JsonValue) => void;
}

const EXAMPLES: Partial<Record<string, string>> = {
  datetime: "2030-01-31T09:00:00Z",
  "date-time": "2030-01-31T09:00:00Z",
  date: "2030-01-31",
  duration: "10m, 1h30m or PT1H30M",
  binary: "Base64",
};

export function labelled({ id, name, unlabelled, schema }: Omit<FieldProps, "value" | "onChange">) {
  return unlabelled ? { id, "aria-label": name } : { id, label: name, description: schema.description };
}

const asText = (value: JsonValue | undefined) => (typeof value === "string" ? value : JSON.stringify(value));

/** Keeps the digits of 64-bit integers. */
export function NumberField({ value, onChange, ...field }: FieldProps) {
  const [typed, setTyped] = useState<string>();
  return (
    <TextInput
      {...labelled(field)}
      placeholder={field.schema.type}
      value={typed ?? asText(value ?? "")}
      onBlur={() => setTyped(undefined)}
      onChange={({ target }) => {
        setTyped(target.value);
        onChange(target.value.trim() && exactNumber(target.value.trim()));
      }}
    />
  );
}

/** Keeps line breaks and time zones. */
export function TextField({ value, onChange, ...field }: FieldProps) {
  const { format = "" } = field.schema;
  const input = { ...labelled(field), placeholder: EXAMPLES[format], value: asText(value ?? "") };
  if (format.startsWith("date")) return <DateField {...input} withTime={format !== "date"} onChange={onChange} />;
  return <Textarea {...input} autosize maxRows={8} onChange={({ target }) => onChange(target.value)} />;
}

export function ChoiceField({ value, onChange, ...field }: FieldProps) {
  const choices = choicesOf(field.schema) ?? [];
  const options = choices.some((choice) => same(choice, value)) ? choices : [value ?? "", ...choices];
  return (
    <NativeSelect
      {...labelled(field)}
      size="sm"
      data={options.map((option, index) => ({ value: String(index), label: asText(option) }))}
      value={Math.max(
        options.findIndex((option) => same(option, value)),
        0,
      )}
      onChange={({ target }) => onChange(options[Number(target.value)] ?? null)}
    />
  );
}

export function FlagField({ value, onChange, ...field }: FieldProps) {
  return <Checkbox {...labelled(field)} checked={!!value} onChange={({ target }) => onChange(target.checked)} />;
}

export function JsonField({ value, onChange, ...field }: FieldProps) {
  const [text, setText] = useState(() => JSON.stringify(value));
  function edit(input: HTMLTextAreaElement) {
    setText(input.value);
    try {
      onChange(parse(input.value, null, exactNumber) as JsonValue);
      input.setCustomValidity("");
    } catch (error) {
      input.setCustomValidity(String(error));
    }
  }
  return (
    <Textarea
      {...labelled(field)}
      autosize
      maxRows={8}
      placeholder="JSON"
      value={text}
      onChange={({ target }) => edit(target)}
    />
  );
}

/** Files, folders and data frames need only their URI. */
export function StoredField({ value, onChange, ...field }: FieldProps) {
  const { format, properties } = field.schema;
  const stored = isObject(value) ? value : {};
  const suffix = format === "blob" ? "" : `.${asText(properties?.format?.default ?? "") || "parquet"}`;
  return (
    <FileField
      {...labelled(field)}
      suffix={properties?.dimensionality?.default === "MULTIPART" ? undefined : suffix}
      value={asText(stored.uri ?? "")}
      onChange={(uri) => onChange({ ...stored, uri })}
    />
  );
}
