import { visible } from "../lib/format";

/** A sentence of the server, which puts names in backticks. */
export function Quoted({ text }: { text: string }) {
  return visible(text)
    .split(/`([^`]+)`/)
    .map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));
}
