const AROUND_HIT = 200;

/** The part of a long line in which `search` first occurs. */
export function excerpt(text: string, search: string): string {
  const hit = Math.max(0, text.toLowerCase().indexOf(search.toLowerCase()));
  const start = Math.max(0, hit - AROUND_HIT);
  const end = hit + search.length + AROUND_HIT;
  return `${start ? "…" : ""}${text.slice(start, end)}${end < text.length ? "…" : ""}`;
}
