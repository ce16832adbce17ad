export type Inputs = Record<string, string>;

const LONG = 40;

/** The names of the inputs that are not the same in all calls. Those that tell most calls apart come first. */
function differing(calls: Inputs[]): string[] {
  const readable = calls.filter((inputs) => Object.keys(inputs).length > 0);
  return [...new Set(readable.flatMap((inputs) => Object.keys(inputs)))]
    .map((name) => ({ name, variants: new Set(readable.map((inputs) => inputs[name])).size }))
    .filter(({ variants }) => variants > 1)
    .sort((a, b) => b.variants - a.variants)
    .map(({ name }) => name);
}

const words = (value: string): string[] => value.match(/[\p{L}\p{N}_.-]+|[^\p{L}\p{N}_.-]+/gu) ?? [];

function sharedStart(lists: string[][]): number {
  const [first = [], second] = lists;
  if (!second) return 0;
  const index = first.findIndex((word, at) => lists.some((list) => list[at] !== word));
  return index < 0 ? first.length : index;
}

/** Shortens long values to the words in which they differ, after one shared word and its separator. */
function abbreviator(values: string[]): (value: string) => string {
  if (values.every((value) => value.length <= LONG)) return (value) => value;
  const lists = values.map(words);
  const shared = sharedStart(lists);
  const start = Math.max(shared - 2, 0);
  const end = sharedStart(lists.map((list) => list.slice(shared).reverse()));
  return (value) => {
    const list = words(value);
    const kept = Array.from(list.slice(start, list.length - end).join(""));
    if (kept.length > LONG) kept.splice(LONG / 2, kept.length - LONG, "…");
    return `${start ? "…" : ""}${kept.join("")}${end ? "…" : ""}`;
  };
}

/** A label for each call, with the inputs that tell it from the others. */
export function labelsOf(calls: Inputs[]): string[] {
  const columns = differing(calls).map((name) => {
    const values = calls.map((inputs) => (Object.hasOwn(inputs, name) ? inputs[name] : undefined));
    const distinct = [...new Set(values)].filter((value) => value !== undefined);
    const abbreviate = abbreviator(distinct);
    return values.map((value) => (value === undefined ? [] : `${name}=${abbreviate(value)}`));
  });
  return calls.map((_, row) => columns.flatMap((column) => column[row] ?? []).join(" "));
}

/** The first items, and others spread over the rest, so that both loops of a grid search show. */
export function sample<T>(items: T[], size: number): T[] {
  const spread = Array.from({ length: size }, (_, index) => Math.round(((index + 1) * (items.length - 1)) / size));
  return [...new Set([...items.slice(0, size), ...spread.flatMap((index) => items.slice(index, index + 1))])];
}
