import { Group, Stack, Title } from "@mantine/core";
import { useDocumentTitle } from "@mantine/hooks";
import type { ReactNode } from "react";
import { visible } from "../lib/format";
import { phaseWords } from "../lib/phases";
import { Status, type State } from "./Status";

interface Titled {
  title: string;
  actions?: ReactNode;
  children: ReactNode;
}

export function Page({ title, state, actions, children }: Titled & { state?: State }) {
  useDocumentTitle([visible(title), state && phaseWords(state), "Wingbeat"].filter(Boolean).join(" · "));
  return (
    <div className="page">
      <Group gap="sm" mih={32} data-testid="heading">
        <Title>{visible(title)}</Title>
        {state && <Status state={state} />}
        <Group gap="xs" ml="auto">
          {actions}
        </Group>
      </Group>
      {children}
    </div>
  );
}

export function Section({ title, actions, order = 2, children }: Titled & { order?: 2 | 3 }) {
  return (
    <Stack component="section" aria-label={title} gap="xs" miw={0}>
      <Group justify="space-between">
        <Title order={order}>{title}</Title>
        {actions}
      </Group>
      {children}
    </Stack>
  );
}

/** Facts without a value are left out. */
export function Facts({ facts }: { facts: Record<string, ReactNode> }) {
  return (
    <dl className="facts">
      {Object.entries(facts)
        .filter(([, value]) => Boolean(value))
        .map(([name, value]) => (
          <div key={name}>
            <dt className="dim">{name}</dt>
            <dd>{typeof value === "string" ? visible(value) : value}</dd>
          </div>
        ))}
    </dl>
  );
}

export function CodeBlock({ text }: { text: string }) {
  const mayScroll = text.length > 200 || text.includes("\n");
  return (
    <pre className="code" tabIndex={mayScroll ? 0 : undefined}>
      {visible(text)}
    </pre>
  );
}
