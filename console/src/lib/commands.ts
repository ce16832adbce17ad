import { pageFact } from "../api/session";
import type { Scope } from "../api/types";

/** The names come from the URL, so only plain ones go into a command that is pasted into a shell. */
function scopeOptions({ project, domain }: Scope): string {
  return [project, domain].every((name) => /^\w[\w-]*$/.test(name)) ? ` -p ${project} -d ${domain}` : "";
}

/** Runs the server's example in this project and domain. */
export function firstCommand(scope: Scope): string {
  return pageFact("first_command").replace(/ run (?!.* run )/, ` run${scopeOptions(scope)} `);
}

/** A `flyte` command for this project and domain. On a one-user server, it needs no configuration of its own. */
export function flyteCommand(scope: Scope, verb: string, operands: string): string {
  return `${pageFact("flyte_program") || "flyte"} ${verb}${scopeOptions(scope)} ${operands}`;
}
