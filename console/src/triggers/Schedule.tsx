import "./schedule.css";
import { ActionIcon, Button, Checkbox, Group, Text, TextInput } from "@mantine/core";
import { keepPreviousData } from "@tanstack/react-query";
import { ChevronLeft, ChevronRight } from "lucide-react";
import { useState, type ReactNode } from "react";
import { useResource } from "../api/queries";
import { useMayRun } from "../api/session";
import type { ScheduledTime, ScheduleGrid, Trigger } from "../api/types";
import { plural, visible } from "../lib/format";
import { pagePath, useScope, useUrlState } from "../lib/location";
import { Dialog } from "../ui/Dialog";
import { Section } from "../ui/layout";
import { Link } from "../ui/links";
import { Loaded } from "../ui/states";
import { StartBackfill } from "./StartBackfill";
import { Swatch, TimeGrid } from "./TimeGrid";
import { canBackfill, needsBackfill, RESULTS, timeLabel, type Result } from "./times";

/** The times of a scheduled trigger by result, from which a runner starts backfills. */
export function Schedule(trigger: Trigger) {
  const [{ since, until }] = useUrlState();
  const query = useResource(
    "schedule",
    { trigger: `${trigger.task}/${trigger.name}`, since, until },
    { placeholderData: keepPreviousData, refetchInterval: 5000 },
  );
  return (
    <Section title="Schedule" actions={<Paging grid={query.data} />}>
      <Loaded query={query}>{(grid) => <Times grid={grid} trigger={trigger} />}</Loaded>
    </Section>
  );
}

function Paging({ grid }: { grid?: ScheduleGrid }) {
  const [{ since, until }, update] = useUrlState();
  const [day, setDay] = useState("");
  function show(page: { since?: string; until?: string }, typed = "") {
    setDay(typed);
    update({ since: undefined, until: undefined, ...page });
  }
  const { earlier, later } = grid ?? {};
  return (
    <Group gap={6}>
      <TextInput
        type="date"
        size="xs"
        aria-label="Go to date"
        value={day}
        onChange={({ target: { value } }) => (value >= "1970" ? show({ until: value }, value) : setDay(value))}
      />
      <ActionIcon
        variant="default"
        size={30}
        aria-label="Earlier"
        disabled={!earlier}
        onClick={() => show({ until: earlier ?? "" })}
      >
        <ChevronLeft size={16} />
      </ActionIcon>
      <ActionIcon
        variant="default"
        size={30}
        aria-label="Later"
        disabled={!later}
        onClick={() => show({ since: later ?? "" })}
      >
        <ChevronRight size={16} />
      </ActionIcon>
      <Button variant="default" disabled={!since && !until} onClick={() => show({})}>
        Now
      </Button>
    </Group>
  );
}

function Times({ grid, trigger }: { grid: ScheduleGrid; trigger: Trigger }) {
  const mayRun = useMayRun()(useScope().project);
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  const [focused, setFocused] = useState("");
  const times = grid.rows.flatMap((row) => row.times);
  const current =
    times.find(({ due }) => due === focused) ?? times.filter(({ result }) => result !== "upcoming").at(-1) ?? times[0];
  const needed = times.filter(needsBackfill).map(({ due }) => due);
  const title = `Backfill ${trigger.name}`;
  const clear = () => setSelected(new Set());
  function toggle(due: string) {
    const changed = new Set(selected);
    if (!changed.delete(due)) changed.add(due);
    setSelected(changed);
  }
  return (
    <div className="card schedule">
      <Legend times={times} zone={grid.zone} />
      {current ? (
        <>
          <TimeGrid
            grid={grid}
            current={current.due}
            onCurrent={setFocused}
            selected={selected}
            onSelect={mayRun ? setSelected : undefined}
          />
          <Details {...current}>
            {mayRun && canBackfill(current) && (
              <Checkbox
                label="Select for a backfill"
                checked={selected.has(current.due)}
                onChange={() => toggle(current.due)}
              />
            )}
          </Details>
        </>
      ) : (
        <Text c="dimmed" ta="center">
          The trigger has no time in this period.
        </Text>
      )}
      {mayRun && (
        <Group gap="xs">
          <Button
            variant="default"
            disabled={!needed.length}
            onClick={() => setSelected(new Set([...selected, ...needed]))}
          >
            Select missed and failed
          </Button>
          <Button variant="default" disabled={!selected.size} onClick={clear} mr="auto">
            Clear selection
          </Button>
          <Dialog label="Backfill a range" title={title}>
            {(close) => <StartBackfill trigger={trigger} zone={grid.zone} close={close} />}
          </Dialog>
          <Dialog
            primary
            label={selected.size ? `Backfill ${plural(selected.size, "time")}` : "Backfill selection"}
            title={title}
            disabled={!selected.size}
          >
            {(close) => (
              <StartBackfill trigger={trigger} zone={grid.zone} times={[...selected]} close={close} onStart={clear} />
            )}
          </Dialog>
        </Group>
      )}
    </div>
  );
}

function Legend({ times, zone }: { times: ScheduledTime[]; zone: string }) {
  return (
    <div className="time-legend" role="group" aria-label="Results">
      {(Object.keys(RESULTS) as Result[]).map((result) => {
        const count = times.filter((time) => time.result === result).length;
        return (
          count > 0 && (
            <span key={result}>
              <Swatch result={result} />
              <b>{count.toLocaleString()}</b> {RESULTS[result].label.toLowerCase()}
            </span>
          )
        );
      })}
      <span className="dim">Time zone: {zone}</span>
    </div>
  );
}

function Details({ due, result, detail, runs, children }: ScheduledTime & { children: ReactNode }) {
  const scope = useScope();
  const { label, meaning } = RESULTS[result];
  return (
    <div className="time-details" role="group" aria-label="Scheduled time">
      <span>
        <Swatch result={result} />
        <b>{label}</b>
      </span>
      <time dateTime={due}>{timeLabel(due)}</time>
      {children}
      {runs.map(({ run, result, backfill }, index) => (
        <div key={index} className="dim">
          {run ? <Link href={pagePath(scope, "runs", run)}>{run}</Link> : result === "queued" ? "Run" : "Pruned run"}{" "}
          {result}
          {backfill && ` in backfill ${visible(backfill)}`}
        </div>
      ))}
      <span className="dim">{visible(detail) || meaning}</span>
    </div>
  );
}
