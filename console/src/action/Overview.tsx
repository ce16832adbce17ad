import { Group, Stack } from "@mantine/core";
import { keepPreviousData } from "@tanstack/react-query";
import type { ActionAttemptJson, ActionDetailsJson, ErrorInfoJson } from "flyteidl2/workflow/run_definition_pb";
import { LIVE_MS, useResource } from "../api/queries";
import type { Why } from "../api/types";
import { ActionJob } from "../jobs/Jobs";
import { bytes, clock, dateTime, visible, withoutRepeatedMessage } from "../lib/format";
import { actionPath, useScope } from "../lib/location";
import { phaseOf } from "../lib/phases";
import { Elapsed } from "../ui/Elapsed";
import { CodeBlock, Facts, Section } from "../ui/layout";
import { Link, NewTabLink } from "../ui/links";
import { Meter } from "../ui/Meter";
import { Loaded, Notice } from "../ui/states";
import { CacheMiss } from "./CacheMiss";
import { Condition } from "./Condition";
import { Recovered } from "./Reuse";

const MAX_ERROR = 100_000;

export function Overview({ action, attempt }: { action: ActionDetailsJson; attempt: ActionAttemptJson }) {
  const { id, status } = action;
  const query = useResource(
    "why",
    { run: id?.run?.name, action: id?.name },
    {
      queryKey: ["why", id, status?.endTime],
      refetchInterval: !status?.endTime && LIVE_MS,
      placeholderData: keepPreviousData,
    },
  );
  // The action's own error and reason are those of its last attempt.
  const isLast = (attempt.attempt ?? 0) >= (action.attempts?.at(-1)?.attempt ?? 0);
  const error = attempt.errorInfo ?? (isLast ? action.errorInfo : undefined);
  const phase = phaseOf(status?.phase);
  return (
    <Loaded query={query}>
      {(why) => (
        <Stack>
          {isLast && why.why && <Notice state={phase === "succeeded" ? "waiting" : phase}>{visible(why.why)}</Notice>}
          {action.condition && <Condition action={action} />}
          {error && <Traceback error={error} />}
          <ActionFacts action={action} why={why} />
          {attempt.logInfo && (
            <Group>
              {attempt.logInfo.map((link, index) => (
                <NewTabLink key={index} href={link.uri?.replace(/^:\d+(?=\/v2\/)/, "")}>
                  {link.name}
                </NewTabLink>
              ))}
            </Group>
          )}
          {why.cache && status?.cacheStatus !== "CACHE_HIT" && <CacheMiss action={id?.name} />}
          {id?.name === "a0" && action.metadata?.relation?.relationType === "RELATION_TYPE_RECOVER" && (
            <Recovered ended={status?.endTime} />
          )}
          <Pod pod={why.pods[attempt.attempt ?? 1]} />
          {!status?.endTime && <ActionJob run={id?.run?.name} action={id?.name} />}
          <Usage why={why} attempt={attempt} />
          <Events events={why.events.filter((event) => [0, attempt.attempt].includes(event.attempt))} />
        </Stack>
      )}
    </Loaded>
  );
}

function Traceback({ error: { message = "", code = "Error", kind } }: { error: ErrorInfoJson }) {
  return (
    <Section
      order={3}
      title={visible(code)}
      actions={<span className="dim">{kind === "KIND_SYSTEM" ? "system error" : "task error"}</span>}
    >
      <CodeBlock
        text={message.length > MAX_ERROR ? `…${message.slice(-MAX_ERROR)}` : withoutRepeatedMessage(message)}
      />
    </Section>
  );
}

function ActionFacts({
  action: { id, metadata = {}, status, signalInfo },
  why,
}: {
  action: ActionDetailsJson;
  why: Why;
}) {
  const scope = useScope();
  const { task, recoveredFrom: source } = metadata;
  const cached = why.cached_from;
  return (
    <Facts
      facts={{
        Action: id?.name,
        Created: dateTime(why.created),
        Duration: <Elapsed start={why.created} end={why.ended} />,
        Cache: task && (why.cache || "off"),
        "Cached from": cached && <Link href={actionPath(cached, cached.run, cached.action)}>{cached.run}</Link>,
        Type: metadata.trace ? "trace" : task?.taskType,
        Task: task?.id?.name,
        Version: task?.id?.version,
        Group: metadata.group,
        "Signalled by": signalInfo?.signalledBy?.user?.id?.subject,
        "Reused from": source?.run?.name && (
          <Link href={actionPath(scope, source.run.name, source.name)}>{source.run.name}</Link>
        ),
        "Last update":
          metadata.source === "RUN_SOURCE_TRACKED" &&
          !status?.endTime &&
          `${dateTime(why.updated)}. If its program has exited, abort the run.`,
      }}
    />
  );
}

function Pod({ pod }: { pod?: Why["pods"][number] }) {
  if (!pod) return null;
  const requests = Object.entries(pod.requests).map(([name, amount]) => `${name} ${amount}`);
  return (
    <Section order={3} title="Pod">
      <Facts facts={{ Name: pod.name, Node: pod.node, Requests: requests.join(", ") }} />
      <CodeBlock text={`kubectl describe pod ${pod.name} -n ${pod.namespace}`} />
    </Section>
  );
}

function Usage({ why, attempt }: { why: Why; attempt: ActionAttemptJson }) {
  const used = why.usage[attempt.attempt ?? 1];
  if (!used) return null;
  const running = attempt.phaseTransitions?.find(({ phase }) => phase === "ACTION_PHASE_RUNNING");
  const seconds = (Date.parse(running?.endTime ?? "") - Date.parse(running?.startTime ?? "")) / 1000;
  return (
    <Section order={3} title="Resources">
      <Meter label="Peak memory" used={used.memory} total={why.requests.memory} format={bytes} suffix="requested" />
      {seconds > 0 && (
        <Meter label="Average CPUs" used={used.cpu_seconds / seconds} total={why.requests.cpu} suffix="requested" />
      )}
    </Section>
  );
}

function Events({ events }: Pick<Why, "events">) {
  return (
    <Section order={3} title="Events">
      <ol className="events">
        {events.map(({ at, text, warning }, index) => (
          <li key={index} data-warning={warning}>
            <time className="dim" title={at}>
              {clock(at)}
            </time>
            {visible(text)}
          </li>
        ))}
      </ol>
    </Section>
  );
}
