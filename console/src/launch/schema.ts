import type { RJSFSchema } from "@rjsf/utils";

type Definition = RJSFSchema | boolean;

const ANY_TYPE: RJSFSchema["type"] = ["object", "array", "string", "number", "boolean", "null"];

/** Adapts the schemas of Python types to what the form library renders. Untyped values are edited as JSON. */
export function forForm(definition: Definition = true): RJSFSchema {
  const schema: RJSFSchema = typeof definition === "boolean" ? {} : { ...definition };
  delete schema.title;
  const { type, properties, additionalProperties, items } = schema;
  for (const union of ["oneOf", "anyOf"] as const) {
    if (schema[union]) return { ...schema, [union]: schema[union].map(variant) };
  }
  if (type === "array") {
    const members = (schema.prefixItems as Definition[] | undefined) ?? items;
    return { ...schema, items: Array.isArray(members) ? members.map(forForm) : forForm(members) };
  }
  if (properties) {
    // Schemas arrive as protobuf Structs, whose order is arbitrary.
    return {
      ...schema,
      properties: Object.fromEntries(
        Object.keys(properties)
          .sort()
          .map((name) => [name, forForm(properties[name])]),
      ),
    };
  }
  if (typeof additionalProperties === "object")
    return { ...schema, additionalProperties: forForm(additionalProperties) };
  const untyped = type === "object" || !(type ?? schema.enum);
  return untyped ? { type: type ?? ANY_TYPE, format: "json", description: schema.description } : schema;
}

function variant(definition: Definition): RJSFSchema {
  const { title, type = "any" } = typeof definition === "boolean" ? {} : definition;
  return { ...forForm(definition), title: title ?? String(type).replace("null", "none") };
}
