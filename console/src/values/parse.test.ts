import { expect, test } from "vitest";
import { parse } from "./parse";

test("CSV with a BOM, CRLF and quoted separators, in UTF-8 and UTF-16", async () => {
  const text = '\ufeffcity,n\r\n"Zürich, CH",1\r\n';
  for (const { buffer } of [new TextEncoder().encode(text), Uint16Array.from(text, (each) => each.charCodeAt(0))]) {
    expect(await parse(buffer, "csv")).toEqual({ columns: ["city", "n"], rows: [["Zürich, CH", "1"]], total: 1 });
  }
});
