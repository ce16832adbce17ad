import { Checkbox, Group, UnstyledButton } from "@mantine/core";
import { ArrowDown, ArrowUp } from "lucide-react";
import { useMayRun } from "../api/session";
import type { ResultCell, ResultPage, ResultRow } from "../api/types";
import { visible } from "../lib/format";
import { actionPath, useScope, useUrlState } from "../lib/location";
import type { Phase } from "../lib/phases";
import { DataTable, type Column } from "../ui/DataTable";
import { Link } from "../ui/links";
import { StateIcon } from "../ui/Status";
import { When } from "../ui/When";
import { callOf, cellOf, isInput, isOutput, labelOf, numberText } from "./columns";
import { RerunCall } from "./RerunCall";

const AFTER_VALUES = ["duration", "started", "edit", "commit", "omitted"];

/** At most two calls. Picking a third replaces the one that was picked last, and keeps the baseline. */
export function usePicked() {
  const [{ pick = "" }, update] = useUrlState();
  const picked = pick.split(",").filter(Boolean).slice(0, 2);
  function toggle(call: string) {
    const next = picked.includes(call) ? picked.filter((each) => each !== call) : [...picked.slice(0, 1), call];
    update({ pick: next.join(",") });
  }
  return [picked, toggle] as const;
}

export function ResultTable({ page, hidden }: { page: ResultPage; hidden: string[] }) {
  const scope = useScope();
  const mayRun = useMayRun()(scope.project);
  const [picked, toggle] = usePicked();
  const keys = page.columns.map(({ key }) => key).filter((key) => !hidden.includes(key));
  const shown = [
    ...keys.filter(isInput),
    ...keys.filter(isOutput),
    ...AFTER_VALUES.filter((key) => keys.includes(key)),
  ];
  const call = (row: ResultRow) => (
    <Group gap="xs" wrap="nowrap">
      <Checkbox
        size="xs"
        aria-label={`Select ${callOf(row)}`}
        checked={picked.includes(callOf(row))}
        onChange={() => toggle(callOf(row))}
      />
      <StateIcon state={(cellOf(page, row, "phase")?.text ?? "unknown") as Phase} />
      <Link href={actionPath(scope, row.run, row.action)}>{row.run}</Link>
    </Group>
  );
  const values = shown.map((key): Column<ResultRow> => [
    <Heading key={key} page={page} column={key} />,
    (row) => <Value column={key} cell={cellOf(page, row, key)} />,
  ]);
  return (
    <div className="results">
      <DataTable<ResultRow>
        dense
        rows={page.rows}
        rowKey={callOf}
        maxHeight={560}
        columns={[
          [<Heading key="run" page={page} column="run" />, call],
          ...values,
          mayRun && ["Rerun", (row) => <RerunCall run={row.run} action={row.action} task={page.task} />],
        ]}
      />
    </div>
  );
}

function Heading({ page, column }: { page: ResultPage; column: string }) {
  const [{ sort, order }, update] = useUrlState();
  const isSorted = page.sort === column;
  const isDescending = order ? order === "desc" : !sort;
  const Arrow = isDescending ? ArrowDown : ArrowUp;
  const side = isInput(column) ? "input" : isOutput(column) ? "output" : "";
  return (
    <UnstyledButton
      className="results-heading"
      onClick={() => update({ sort: column, order: isSorted && !isDescending ? "desc" : "asc", rows: "" }, "push")}
    >
      {side && <span className="dim">{side} </span>}
      <span>
        {visible(side ? column.slice(side.length + 1) : labelOf(column, page))}
        {isSorted && (
          <Arrow size={13} role="img" aria-label={isDescending ? "sorted descending" : "sorted ascending"} />
        )}
      </span>
    </UnstyledButton>
  );
}

function Value({ column, cell }: { column: string; cell: ResultCell | null }) {
  if (!cell) return null;
  if (column === "started") return <When at={cell.text} />;
  const isRounded = column === "duration" || (cell.kind === "number" && /\.\d{7}/.test(cell.text));
  return (
    <div className="results-value" title={visible(cell.text)}>
      {isRounded ? numberText(cell.kind, cell.number ?? 0) : visible(cell.text)}
    </div>
  );
}
