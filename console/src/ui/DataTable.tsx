import { Table } from "@mantine/core";
import type { ReactNode } from "react";
import { visible } from "../lib/format";

export type Column<T> = [heading: ReactNode, cell: (row: T) => ReactNode, width?: number];

interface Props<T> {
  rows: T[];
  columns: (Column<NoInfer<T>> | false)[];
  rowKey?: (row: T) => string;
  empty?: ReactNode;
  maxHeight?: number;
  /** One short line for each row. */
  dense?: boolean;
  /** Otherwise a phone shows each row as a block of labelled values, unless the table is dense. */
  fitsPhone?: boolean;
}

/** A table is as wide as its longest words, unless they may break. */
function shown(content: ReactNode) {
  if (typeof content !== "string") return content;
  return /\S{40}/.test(content) ? <div className="long-words">{visible(content)}</div> : visible(content);
}

export function DataTable<T>({ rows, columns, rowKey, empty, maxHeight, dense, fitsPhone }: Props<T>) {
  if (!rows.length && empty) return empty;
  const present = columns.filter((column) => column !== false);
  return (
    <div
      className="card table"
      data-dense={dense}
      data-stacked={!dense && !fitsPhone}
      tabIndex={0}
      style={{ maxHeight }}
    >
      <Table highlightOnHover horizontalSpacing="sm" verticalSpacing={dense ? 3 : 8}>
        <Table.Thead>
          <Table.Tr>
            {present.map(([heading, , width], index) => (
              <Table.Th key={index} w={width} miw={width}>
                {shown(heading)}
              </Table.Th>
            ))}
          </Table.Tr>
        </Table.Thead>
        <Table.Tbody>
          {rows.map((row, index) => (
            <Table.Tr key={rowKey?.(row) ?? index}>
              {present.map(([heading, cell], column) => (
                <Table.Td key={column} data-label={typeof heading === "string" ? visible(heading) : undefined}>
                  {shown(cell(row))}
                </Table.Td>
              ))}
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
    </div>
  );
}
