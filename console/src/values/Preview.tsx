import { useQuery } from "@tanstack/react-query";
import { request } from "../api/http";
import { ONCE } from "../api/queries";
import { plural } from "../lib/format";
import { DataTable } from "../ui/DataTable";
import { CodeBlock } from "../ui/layout";
import { Loaded } from "../ui/states";
import { parse, type Table } from "./parse";

const MAX_COLUMNS = 50;
const MAX_CELL = 200;

export default function Preview({ url, format }: { url: string; format: string }) {
  const query = useQuery({
    queryKey: [url],
    queryFn: async ({ signal }) => parse(await (await request(url, { signal })).arrayBuffer(), format),
    ...ONCE,
  });
  return (
    <Loaded query={query}>
      {(content) => (typeof content === "string" ? <CodeBlock text={content} /> : <TablePreview {...content} />)}
    </Loaded>
  );
}

function TablePreview({ columns, rows, total }: Table) {
  const shown = columns.slice(0, MAX_COLUMNS);
  return (
    <>
      <DataTable
        rows={rows}
        dense
        maxHeight={250}
        columns={shown.map((name, index) => [name, (row: string[]) => row[index]?.slice(0, MAX_CELL)])}
      />
      <span className="dim">
        {rows.length} of {plural(total, "row")}, {shown.length} of {plural(columns.length, "column")}
      </span>
    </>
  );
}
