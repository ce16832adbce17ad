import { Button, Center, CopyButton, Loader, Stack, Text } from "@mantine/core";
import type { UseQueryResult } from "@tanstack/react-query";
import { useEffect, useRef, type ReactNode } from "react";
import { Unreachable } from "../api/http";
import { useMayRun, useSession } from "../api/session";
import { useScope } from "../lib/location";
import { CodeBlock } from "./layout";
import type { State } from "./Status";

export function Notice({ state, children }: { state: State; children: ReactNode }) {
  return (
    <div className="notice" data-state={state}>
      {children}
    </div>
  );
}

export function Failure({ error }: { error: unknown }) {
  return (
    error instanceof Error && (
      <div role="alert">
        <Notice state="failed">{error.message}</Notice>
      </div>
    )
  );
}

/** Takes the focus from the button that an operation has disabled or removed. A second Enter then does nothing. */
export function Announcement({ role, children }: { role?: "status"; children: ReactNode }) {
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => element.current?.focus(), []);
  return (
    <div ref={element} role={role} tabIndex={-1}>
      {children}
    </div>
  );
}

export function Loading() {
  return (
    <Center p="xl" aria-busy>
      <Loader size="sm" role="img" aria-label="Loading" />
    </Center>
  );
}

/** Keeps the last data on screen while the server is unreachable. */
export function Loaded<T>({ query, children }: { query: UseQueryResult<T>; children: (data: T) => ReactNode }) {
  if (query.data === undefined) return query.error ? <Failure error={query.error} /> : <Loading />;
  return (
    <>
      {!(query.error instanceof Unreachable) && <Failure error={query.error} />}
      {children(query.data)}
    </>
  );
}

interface EmptyProps {
  title: string;
  /** The words that introduce `command`. */
  advice?: string;
  command?: string;
  /** Whether the user may run the command. By default, runners may. */
  allowed?: boolean;
}

export function Empty({ title, advice, command: offered, allowed }: EmptyProps) {
  const { project } = useScope();
  const preferred = useSession()?.project ?? "";
  const mayRun = useMayRun()(project || preferred);
  const command = (allowed ?? mayRun) && offered;
  return (
    <Stack className="card" align="center" p={command ? 48 : "lg"} gap="sm">
      <Text c="dimmed">{command && advice ? `${title} ${advice}` : title}</Text>
      {command && (
        <>
          <CodeBlock text={command} />
          <CopyButton value={command}>
            {({ copied, copy }) => (
              <Button variant="default" onClick={copy}>
                {copied ? "Copied" : "Copy command"}
              </Button>
            )}
          </CopyButton>
        </>
      )}
    </Stack>
  );
}
