import "./results.css";
import { Button, Group, Switch, TextInput } from "@mantine/core";
import { keepPreviousData } from "@tanstack/react-query";
import { useState } from "react";
import { queryString } from "../api/http";
import { useResource } from "../api/queries";
import type { ResultPage } from "../api/types";
import { plural, visible } from "../lib/format";
import { pagePath, useGo, useScope, useUrlState } from "../lib/location";
import { Section } from "../ui/layout";
import { PAGE_SIZE, Pager } from "../ui/Pager";
import { Empty, Failure, Notice } from "../ui/states";
import { cellOf, labelOf } from "./columns";
import { Plot } from "./Plot";
import { ResultTable, usePicked } from "./ResultTable";

const NEVER_FOLDED = ["run", "phase", "started", "duration"];

/** The finished calls of a task. The server sorts and filters them, and all view state is in the URL. */
export function Results({ task }: { task: string }) {
  const [{ sort, order, where, rows: token }] = useUrlState();
  const { data, error } = useResource(
    "results",
    { task, sort, order, where, token, limit: PAGE_SIZE },
    { placeholderData: keepPreviousData },
  );
  if (!sort && !where && !token && !error && !data?.rows.length) return null;
  return (
    <Section title="Results" actions={<CompareButton />}>
      <Filter />
      <Failure error={error} />
      {data && <Found page={data} />}
    </Section>
  );
}

function Filter() {
  const [{ sort, where = "", rows: token }, update] = useUrlState();
  // What was typed counts until the URL's filter changes, as it does with the Back button.
  const [typed, setTyped] = useState({ text: where, after: where });
  const text = typed.after === where ? typed.text : where;
  function apply(changes: { where: string; sort?: string; order?: string }) {
    setTyped({ text: changes.where, after: changes.where });
    update({ ...changes, rows: "" }, "push");
  }
  return (
    <form action={() => apply({ where: text.trim() })}>
      <Group gap="xs">
        <TextInput
          size="xs"
          flex="1 1 10rem"
          maw={420}
          maxLength={2000}
          aria-label="Filter results"
          placeholder="Such as: lr<0.01 model=cnn"
          value={text}
          onChange={({ target }) => setTyped({ text: target.value, after: where })}
        />
        <Button type="submit" variant="default">
          Filter
        </Button>
        {!!(sort ?? token ?? where) && (
          <Button variant="default" onClick={() => apply({ where: "", sort: "", order: "" })}>
            Reset
          </Button>
        )}
      </Group>
    </form>
  );
}

function Found({ page }: { page: ResultPage }) {
  const [{ columns: unfolded }, update] = useUrlState();
  const folded = page.columns
    .filter(({ key, constant }) => constant && page.rows.length > 1 && !NEVER_FOLDED.includes(key))
    .map(({ key }) => key);
  const valueOf = (key: string) => page.rows.map((row) => cellOf(page, row, key)).find(Boolean)?.text ?? "";
  return (
    <>
      {page.unread > 0 && <Notice state="waiting">{plural(page.unread, "call")} will appear here in a moment.</Notice>}
      {page.rows.length ? (
        <ResultTable page={page} hidden={unfolded ? [] : folded} />
      ) : (
        <Empty title="No call matches this filter." />
      )}
      {page.more_columns > 0 && (
        <span className="dim">
          {plural(page.more_columns, "rare column")} left out. Sort or filter by a column to see it.
        </span>
      )}
      {folded.length > 0 && (
        <Group gap="sm" align="start" wrap="nowrap" justify="space-between">
          <span className="dim results-folded">
            {visible(`Same in all calls: ${folded.map((key) => `${labelOf(key, page)}=${valueOf(key)}`).join(", ")}`)}
          </span>
          <Switch
            label="All columns"
            flex="none"
            checked={!!unfolded}
            onChange={() => update({ columns: unfolded ? "" : "all" })}
          />
        </Group>
      )}
      <Pager next={page.token} param="rows" />
      <Plot page={page} />
    </>
  );
}

/** The call that was picked first is the baseline. */
function CompareButton() {
  const scope = useScope();
  const go = useGo();
  const [picked] = usePicked();
  function compare() {
    const [base, baseAction, run = "", action] = picked.flatMap((call) => call.split("/"));
    go(pagePath(scope, "runs", run, "compare") + queryString({ action, base, base_action: baseAction }));
  }
  return (
    <Group gap="xs">
      {picked.length < 2 && <span className="dim">Select {picked.length ? "another call" : "two calls"}</span>}
      <Button variant="default" disabled={picked.length < 2} onClick={compare}>
        Compare
      </Button>
    </Group>
  );
}
