import type { Output } from "../api/types";

/** The route `output` takes so many logs. */
const LOGS_PER_REQUEST = 200;
export const MAX_LINES = 200_000;
const MAX_CHARACTERS = 50_000_000;
/** Characters shown of one line. */
const MAX_LINE = 4000;
/** A line that has reached this length continues in a new one, because each piece that joins it costs as much. */
const MAX_JOINED = 64_000;
/* eslint-disable no-control-regex */
const CODES = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\))/g;
const STYLE = /^\x1b\[[0-9;]*m$/;
/* eslint-enable no-control-regex */

export interface MergedLine {
  /** Milliseconds since 1970. */
  at: number;
  action: string;
  attempt: number;
  system: boolean;
  text: string;
  styled?: string;
  /** For searches, if `text` is cut short. */
  whole?: string;
}

interface Logged {
  id: string;
  start: number;
  end: number | null;
  attempts: number;
  logs: number[];
}

interface Source {
  action: string;
  attempt: number;
  position: number;
  /** Its next line is no older than this. */
  reached: number;
  ended: boolean;
  /** When to read it again. Infinity once it has been read to its end. */
  due: number;
  /** Its last line, while that has no line feed. */
  open?: { line: MergedLine; raw: string };
}

/**
 * The logs of many attempts as one, in the order of time.
 *
 * The logs that are furthest behind are read first, so the beginning is complete soonest. It stops when it is `full`.
 */
export class MergedLog {
  lines: MergedLine[] = [];
  private sources = new Map<string, Source>();
  private characters = 0;

  /** `read` takes the parameter `logs` of the route `output`. */
  constructor(private read: (logs: string) => Promise<Output[]>) {}

  get full() {
    return this.lines.length >= MAX_LINES || this.characters >= MAX_CHARACTERS;
  }

  /** How many logs have lines that are known and not read yet. */
  get unread() {
    return [...this.sources.values()].filter(({ due, ended }) => due === 0 || (ended && due < Infinity)).length;
  }

  track(actions: Iterable<Logged>) {
    for (const { id, start, end, attempts, logs } of actions) {
      for (const attempt of logs) {
        const key = `${id}:${attempt}`;
        const source = this.sources.get(key) ?? { action: id, attempt, position: 0, reached: start, due: 0 };
        this.sources.set(key, Object.assign(source, { ended: end !== null || attempt < attempts }));
      }
    }
  }

  /** Makes one request. Returns false if none is due. A log that may still grow is due again after `interval`. */
  async step(now: number, interval: number): Promise<boolean> {
    const due = [...this.sources.values()].filter((source) => source.due <= now);
    if (this.full || !due.length) return false;
    const chosen = due.sort((a, b) => a.due - b.due || a.reached - b.reached).slice(0, LOGS_PER_REQUEST);
    const hadEnded = chosen.map(({ ended }) => ended);
    const pages = await this.read(chosen.map((each) => `${each.action}:${each.attempt}:${each.position}`).join(","));
    const added = chosen.flatMap((source, index) => {
      const { lines, next, more } = pages[index] ?? { lines: [], next: source.position, more: false };
      source.position = next;
      source.due = more ? 0 : hadEnded[index] ? Infinity : now + interval;
      return lines.flatMap((line) => this.take(source, line));
    });
    if (pages.some(({ lines }) => lines.length)) this.lines = this.lines.concat(added).sort((a, b) => a.at - b.at);
    return true;
  }

  /** Returns the line, unless the piece continues an earlier one. */
  private take(source: Source, [micros, piece, system, complete]: Output["lines"][number]): MergedLine[] {
    const open = system ? undefined : source.open;
    const { action, attempt } = source;
    source.reached = Math.max(source.reached, micros / 1000);
    const line: MergedLine = open?.line ?? { at: micros / 1000, action, attempt, system, text: "" };
    const raw = overwritten((open?.raw ?? "") + piece);
    this.characters -= (line.whole ?? line.text).length;
    Object.assign(line, displayed(raw));
    this.characters += (line.whole ?? line.text).length;
    if (!system) source.open = complete || raw.length >= MAX_JOINED ? undefined : { line, raw };
    return open ? [] : [line];
  }
}

/** What a terminal would still show, as of a progress bar. A final carriage return waits for what follows it. */
const overwritten = (raw: string) => raw.slice(raw.lastIndexOf("\r", raw.replace(/\r+$/, "").length - 1) + 1);

function displayed(raw: string): Pick<MergedLine, "text" | "styled" | "whole"> {
  const styled = raw.replaceAll("\r", "").replace(CODES, (code) => (STYLE.test(code) ? code : ""));
  const text = styled.replace(CODES, "");
  if (text.length > MAX_LINE) return { text: `${text.slice(0, MAX_LINE)}…`, styled: undefined, whole: text };
  return { text, styled: styled === text ? undefined : styled, whole: undefined };
}
