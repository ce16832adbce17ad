import { Button, Group } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { Condition } from "../action/Condition";
import { flyte } from "../api/flyte";
import type { Overview, Summary } from "../api/types";
import { actionPath } from "../lib/location";
import { Section } from "../ui/layout";
import { Link } from "../ui/links";
import { Loaded } from "../ui/states";
import { When } from "../ui/When";

const pathOf = (condition: Summary) => actionPath(condition, condition.run, condition.action);

const notAmong = (conditions: Summary[], others: Summary[]) =>
  conditions.filter((each) => !others.some((other) => pathOf(other) === pathOf(each)));

/** A card keeps its place after it is answered, until the user clears it. New cards come last. */
export function Signals({ total, actions: waiting }: Overview["signals"]) {
  const [shown, setShown] = useState(waiting);
  const added = notAmong(waiting, shown);
  if (added.length) setShown([...shown, ...added]);
  if (!shown.length) return null;
  const controls = (
    <Group gap="xs">
      {total > waiting.length && (
        <span className="dim">{`The oldest ${waiting.length} of ${total.toLocaleString()}`}</span>
      )}
      <Button variant="default" disabled={!notAmong(shown, waiting).length} onClick={() => setShown(waiting)}>
        Clear answered
      </Button>
    </Group>
  );
  return (
    <Section title="Waiting for a signal" actions={controls}>
      <div className="columns signals">
        {shown.map((each) => (
          <Signal key={pathOf(each)} {...each} />
        ))}
      </div>
    </Section>
  );
}

function Signal(condition: Summary) {
  const { project, domain, run, action, created } = condition;
  const actionId = { run: { project, domain, name: run }, name: action };
  const query = useQuery({
    queryKey: ["action", actionId],
    queryFn: async () => (await flyte.runs("getActionDetails", { actionId })).details ?? {},
    refetchInterval: ({ state }) => !state.data?.status?.endTime && 3000,
  });
  return (
    <Loaded query={query}>
      {(details) => (
        <Condition action={details}>
          <div className="dim">
            <Link href={pathOf(condition)}>{run}</Link> in {project}/{domain}, <When at={created} />
          </div>
        </Condition>
      )}
    </Loaded>
  );
}
