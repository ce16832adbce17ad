/**
 * The values of a form. A field that is absent from its object is not sent, so the task applies its own default.
 * A schema does not tell every default: it omits those of factories, and rounds large integers.
 */
import type { JsonObject, JsonValue } from "@bufbuild/protobuf";

/** The parts of JSON Schema that the server uses for Python types. */
export interface Schema {
  type?: string;
  format?: string;
  title?: string;
  description?: string;
  enum?: JsonValue[];
  const?: JsonValue;
  oneOf?: Schema[];
  anyOf?: Schema[];
  items?: Schema;
  prefixItems?: Schema[];
  properties?: Record<string, Schema>;
  additionalProperties?: Schema | boolean;
  required?: string[];
  default?: JsonValue;
  /** In place of `default`, where sending the value could differ from omitting the field. */
  declaredDefault?: JsonValue;
}

export const isObject = (value: unknown): value is JsonObject =>
  !!value && typeof value === "object" && !Array.isArray(value);

export const same = (a: unknown, b: unknown) => JSON.stringify(a, sortKeys) === JSON.stringify(b, sortKeys);

const sortKeys = (_: string, value: unknown) => (isObject(value) ? Object.fromEntries(sorted(value)) : value);

/** Schemas and values arrive as protobuf Structs, whose order is arbitrary. */
export const sorted = <T>(object: Record<string, T> = {}) =>
  Object.entries(object).sort(([a], [b]) => (a < b ? -1 : 1));

/** Of the declared order, only that of the required fields is left. */
export function fieldsOf({ properties, required = [] }: Schema) {
  const rank = (name: string) => (required.includes(name) ? required.indexOf(name) : required.length);
  return sorted(properties).sort(([a], [b]) => rank(a) - rank(b));
}

export const own = <T>(object: Record<string, T> = {}, name: string) =>
  Object.hasOwn(object, name) ? object[name] : undefined;

export const variantsOf = (schema: Schema) => schema.oneOf ?? schema.anyOf;

export const choicesOf = (schema: Schema) => (schema.const === undefined ? schema.enum : [schema.const]);

export const itemOf = (schema: Schema, index: number) => schema.prefixItems?.[index] ?? schema.items ?? {};

export function memberOf({ properties, additionalProperties }: Schema, name: string): Schema {
  return own(properties, name) ?? (typeof additionalProperties === "object" ? additionalProperties : {});
}

export const declaredDefault = (schema: Schema) => ("default" in schema ? schema.default : schema.declaredDefault);

export function kindOf(schema: Schema) {
  if (variantsOf(schema)) return "union";
  if (choicesOf(schema)) return "choice";
  switch (schema.type) {
    case "object":
      if (schema.format === "blob" || schema.format === "structured-dataset") return "stored";
      return schema.properties ? "object" : typeof schema.additionalProperties === "object" ? "map" : "json";
    case "array":
    case "string":
    case "integer":
    case "number":
    case "boolean":
    case "null":
      return schema.type;
    default:
      return "json";
  }
}

/** Whether the value has the type. The server validates inputs; this finds a union's variant, and inexact defaults. */
export function fits(schema: Schema, value: JsonValue): boolean {
  const kind = kindOf(schema);
  switch (kind) {
    case "union":
      return !!variantsOf(schema)?.some((variant) => fits(variant, value));
    case "choice":
      return !!choicesOf(schema)?.some((choice) => same(choice, value));
    case "integer":
      return typeof value === "string" ? /^-?\d{16,}$/.test(value) : Number.isSafeInteger(value);
    case "number":
      return typeof value === "string" ? /^(nan|-?inf)$/.test(value) : typeof value === "number";
    case "string":
    case "boolean":
      return typeof value === kind;
    case "null":
      return value === null;
    case "array":
      return Array.isArray(value) && value.every((item, index) => fits(itemOf(schema, index), item));
    case "json":
      return schema.type !== "object" || isObject(value);
    default:
      return (
        isObject(value) &&
        (schema.required ?? []).every((name) => Object.hasOwn(value, name)) &&
        Object.entries(value).every(([name, member]) => fits(memberOf(schema, name), member)) &&
        (schema.additionalProperties !== false || Object.keys(value).every((name) => own(schema.properties, name)))
      );
  }
}

/** The value of an editor that nobody has touched. Where a type has no empty value, it is "", which the server refuses. */
export function blank(schema: Schema): JsonValue {
  switch (kindOf(schema)) {
    case "union":
      return fits(schema, null) ? null : blank(variantsOf(schema)?.[0] ?? {});
    case "choice":
      return choicesOf(schema)?.length === 1 ? (choicesOf(schema)?.[0] ?? null) : "";
    case "boolean":
      return false;
    case "null":
      return null;
    case "array":
      return schema.prefixItems?.map(blank) ?? [];
    case "json":
      return schema.type === "object" ? {} : null;
    case "map":
    case "object":
    case "stored":
      return Object.fromEntries((schema.required ?? []).map((name) => [name, blank(memberOf(schema, name))]));
    default:
      return "";
  }
}

/** The value with which editing a field starts: its default, without the parts that the schema does not tell. */
export function startingValue(schema: Schema): JsonValue {
  const value = declaredDefault(schema);
  return value === undefined ? blank(schema) : knownParts(schema, value);
}

function knownParts(schema: Schema, value: JsonValue): JsonValue {
  if (fits(schema, value)) return value;
  const [only, ...others] = variantsOf(schema)?.filter(({ type }) => type !== "null") ?? [];
  if (only && !others.length) return knownParts(only, value);
  if (Array.isArray(value)) return value.map((item, index) => knownParts(itemOf(schema, index), item));
  if (!isObject(value)) return "";
  // A Pydantic schema lists an enum's names, but has its values in defaults. The class's own default can be omitted.
  const needed = Object.entries(value).filter(([name, member]) => {
    const field = memberOf(schema, name);
    return !choicesOf(field) || fits(field, member) || declaredDefault(field) !== member;
  });
  return Object.fromEntries(needed.map(([name, member]) => [name, knownParts(memberOf(schema, name), member)]));
}
