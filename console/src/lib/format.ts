export function duration(ms: number): string {
  if (ms < 999.5) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 59_950) return `${(ms / 1000).toFixed(1)} s`;
  const seconds = Math.round(ms / 1000);
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  if (!hours) return `${minutes}m ${seconds % 60}s`;
  return hours < 24 ? `${hours}h ${minutes % 60}m` : `${Math.floor(hours / 24)}d ${hours % 24}h`;
}

export function bytes(size: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(size, 1)) / 10));
  return `${Number((size / 1024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB"][power] ?? "TiB"}`;
}

export const plural = (count: number, noun: string) => `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;

const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const DATE_AND_TIME = { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" } as const;
const DATE_TIME = new Intl.DateTimeFormat(undefined, DATE_AND_TIME);

export const clock = (at: string | number) => CLOCK.format(new Date(at));
export const dateTime = (at?: string | number | null) => (at ? DATE_TIME.format(new Date(at)) : "");
export const dateTimeIn = (timeZone: string, at: string) =>
  new Date(at).toLocaleString(undefined, { ...DATE_AND_TIME, timeZone });
/** A trigger's time, in the zone in which its schedule is written. */
export const scheduledTime = (zone: string | undefined, at: string) =>
  `${dateTimeIn(zone ?? "UTC", at)} ${zone ?? "UTC"}`;

const UNITS = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
] as const;
const MAX_RELATIVE = 7 * 86_400_000;

export function relative(at: number, now: number): string {
  const distance = Math.abs(now - at);
  if (distance > MAX_RELATIVE) return dateTime(at);
  const unit = UNITS.find(([, size]) => distance >= size);
  if (!unit) return "just now";
  const amount = `${Math.floor(distance / unit[1])} ${unit[0]}`;
  return at < now ? `${amount} ago` : `in ${amount}`;
}

/** The SDK puts an exception's message before its traceback, which ends with it again. */
export function withoutRepeatedMessage(error: string): string {
  const start = error.indexOf("Traceback (most recent call last):");
  const traceback = error.slice(Math.max(start, 0));
  return traceback.trimEnd().endsWith(error.slice(0, Math.max(start, 0)).trim()) ? traceback : error;
}

const DECEIVING = /(?![\t\n\r])[\p{Cc}\p{Bidi_Control}\u200b\u2060-\u206f\ufeff]/gu;

/** Shows characters that are invisible, or that reorder others, as code points. */
export function visible(text = ""): string {
  return text.replace(DECEIVING, (each) => `⟨U+${each.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}⟩`);
}

export const errorText = ({ code, message }: { code: string; message: string }) =>
  visible([code, message].filter(Boolean).join(": "));

export const contains = (text: string, search = "") => text.toLowerCase().includes(search.toLowerCase());
