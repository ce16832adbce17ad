import { dsvFormat } from "d3-dsv";
import { decompress } from "fzstd";
import { parquetMetadata, parquetReadObjects, parquetSchema } from "hyparquet";
import { stringify } from "lossless-json";

const MAX_ROWS = 50;
const MAX_TEXT = 20_000;

export interface Table {
  columns: string[];
  rows: string[][];
  total: number;
}

export async function parse(file: ArrayBuffer, format: string): Promise<Table | string> {
  if (format === "parquet") return parquet(file);
  const text = decode(file);
  if (format !== "csv" && format !== "tsv") return text.length > MAX_TEXT ? `${text.slice(0, MAX_TEXT)}…` : text;
  let total = 0;
  const [columns = [], ...rows] = dsvFormat(format === "csv" ? "," : "\t").parseRows(text, (row, index) => {
    total = index;
    return index <= MAX_ROWS ? row : null;
  });
  return { columns, rows, total };
}

function decode(file: ArrayBuffer): string {
  const mark = file.byteLength > 1 && new DataView(file).getUint16(0);
  return new TextDecoder(mark === 0xfffe ? "utf-16le" : mark === 0xfeff ? "utf-16be" : "utf-8").decode(file);
}

async function parquet(file: ArrayBuffer): Promise<Table> {
  const metadata = parquetMetadata(file);
  const total = Number(metadata.num_rows);
  const columns = parquetSchema(metadata).children.map(({ element }) => element.name);
  const compressors = { ZSTD: (input: Uint8Array) => decompress(input) };
  const rows = await parquetReadObjects({ file, metadata, compressors, rowEnd: Math.min(total, MAX_ROWS) });
  return { columns, total, rows: rows.map((row) => columns.map((name) => cell(row[name]))) };
}

function cell(value: unknown): string {
  if (value instanceof Date) return value.toJSON();
  return typeof value === "string" || typeof value === "number" ? String(value) : (stringify(value) ?? "");
}
