import type { LiteralTypeJson } from "flyteidl2/core/types_pb";

const SIMPLE: Partial<Record<string, string>> = {
  NONE: "None",
  INTEGER: "int",
  FLOAT: "float",
  STRING: "str",
  BOOLEAN: "bool",
  DATETIME: "datetime",
  DURATION: "timedelta",
  BINARY: "bytes",
  STRUCT: "dict",
};

/** A Flyte type as it is written in Python. */
export function typeName(type: LiteralTypeJson = {}): string {
  const { simple, metadata, collectionType, mapValueType, unionType, enumType, blob } = type;
  if (simple === "STRUCT" && typeof metadata?.title === "string") return metadata.title;
  if (simple) return SIMPLE[simple] ?? simple;
  if (collectionType) return `list[${typeName(collectionType)}]`;
  if (mapValueType) return `dict[str, ${typeName(mapValueType)}]`;
  if (unionType) return (unionType.variants ?? []).map(typeName).join(" | ");
  if (enumType) return (enumType.values ?? []).map((value) => JSON.stringify(value)).join(" | ");
  if (blob?.format === "PythonPickle") return "pickle";
  if (blob) return blob.dimensionality === "MULTIPART" ? "Dir" : "File";
  return type.structuredDatasetType ? "DataFrame" : "Any";
}
