/** The responses of /wingbeat/v1 and /wingbeat/apps. */
import type { Phase } from "../lib/phases";

export interface Scope {
  project: string;
  domain: string;
}

export interface Summary extends Scope {
  run: string;
  action: string;
  task: string;
  phase: Phase;
  created: string;
  ended: string | null;
  user: string;
  trigger: string;
  note: string;
  /** In the list of runs: one of its conditions waits for a signal. */
  paused?: boolean;
}

export type SpanKind = "queued" | "starting" | "running" | "backoff" | "paused";
export type Span = [attempt: number, kind: SpanKind, start: number, end: number | null];

export interface Action {
  id: string;
  parent: string;
  name: string;
  group: string;
  phase: Phase;
  attempts: number;
  cached: boolean;
  start: number;
  end: number | null;
  spans: Span[];
}

export interface Why {
  why: string;
  cache: string;
  cached_from: (Scope & { run: string; action: string }) | null;
  created: string;
  ended: string | null;
  updated: string | null;
  events: { at: string; attempt: number; text: string; warning: boolean }[];
  requests: { cpu?: number; memory?: number };
  usage: Record<number, { memory: number; cpu_seconds: number }>;
  pods: Record<number, { namespace: string; name: string; node: string; requests: Record<string, string> }>;
}

export interface Stored {
  uri: string;
  format: string;
}

export interface Values {
  problem?: string;
  values?: { name: string; kind: string; text: string; files: Stored[] }[];
}

export interface LogLine {
  at: string;
  system: boolean;
  text: string;
  replica?: string;
}

export interface Trigger {
  task: string;
  name: string;
  active: boolean;
  when: string;
  on_artifact: boolean;
  next: string[];
  last: string | null;
  error: string;
}

export interface App {
  app: Scope & { name: string };
  state: "waiting" | "starting" | "running" | "idle" | "waking" | "failed" | "stopped";
  message: string;
  note: string;
  since: string | null;
  revision: number;
  serving: number;
  replicas: number;
  traffic: { revision: number; percent: number; tags: Record<string, string> }[];
  url: string;
  browser_url: string;
  internal_url: string;
  requests: number;
  last_wake: string | null;
  created_by: string;
  wants_auth: boolean;
  asks_for_key: boolean;
}

export interface AppDetails {
  view: App;
  revisions: { number: number; reason: string; user: string; created: string }[];
  history: { at: number; replicas: number; rate: number }[];
  counts_requests: boolean;
}

export interface Capacity extends Record<"running" | "waiting" | "paused", { total: number; actions: Summary[] }> {
  queues: { name: string; limit: number; priority: number; actions: number }[];
  budget?: Record<"used" | "total", { cpus: number; memory: number; gpus: number }>;
}

export interface Resources {
  actions: { actions: Action[]; cursor: string; more: boolean };
  why: Why;
  values: { inputs: Values; outputs: Values };
  log: { lines: (LogLine & { position: number; next: number })[]; more: boolean };
  files: { files: { uri: string; size: number; url: string }[]; total: number };
  triggers: Trigger[];
  app: AppDetails;
  "app-log": LogLine[];
  capacity: Capacity;
}
