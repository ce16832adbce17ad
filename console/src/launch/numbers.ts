import type { JsonObject } from "@bufbuild/protobuf";
import { parse } from "lossless-json";

/** An integer that a double cannot hold stays text, as does anything else that is not a number. The server decides. */
export function exactNumber(text: string): number | string {
  const value = Number(text);
  return (/^-?\d+$/.test(text) ? Number.isSafeInteger(value) : Number.isFinite(value)) ? value : text;
}

export function parseInputs(text: string): JsonObject {
  const value = parse(text, null, exactNumber);
  if (!value || typeof value !== "object" || Array.isArray(value)) throw new Error("The inputs must be a JSON object.");
  return value as JsonObject;
}
