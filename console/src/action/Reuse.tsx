import { LIVE_MS, useResource } from "../api/queries";
import type { Calls } from "../api/types";
import { visible } from "../lib/format";
import { useNamed } from "../lib/location";
import { Section } from "../ui/layout";
import { Quoted } from "../ui/Quoted";
import { Notice } from "../ui/states";

export const named = ({ name, count }: Calls) =>
  visible(count === 1 ? name : `${name} (${count.toLocaleString("en")} calls)`);

/** What a recovery reused, and why its other actions ran. */
export function Recovered({ ended }: { ended?: string }) {
  const runId = useNamed();
  const { data } = useResource(
    "recovery",
    { run: runId.name },
    { queryKey: ["recovery", runId, ended], refetchInterval: !ended && 3 * LIVE_MS },
  );
  if (!data?.source) return null;
  return (
    <Section order={3} title="Recovery">
      <div>
        Reused from {data.source}: {data.reused.map(named).join(", ") || "nothing"}
      </div>
      {data.ran.map((calls) => (
        <div key={calls.name}>
          Ran {named(calls)}: <Quoted text={calls.reason} />
        </div>
      ))}
      {data.differences.map((difference) => (
        <div key={difference}>
          Unlike the plan, <Quoted text={difference} />
        </div>
      ))}
      {data.warnings.map((warning) => (
        <Notice key={warning} state="waiting">
          <Quoted text={warning} />
        </Notice>
      ))}
    </Section>
  );
}
