import { Button, Center, CopyButton, Loader, Stack, Text } from "@mantine/core";
import type { UseQueryResult } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { Unreachable } from "../api/http";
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

export function Empty({ title, command }: { title: string; command?: string }) {
  return (
    <Stack className="card" align="center" p={command ? 48 : "lg"} gap="sm">
      <Text c="dimmed">{title}</Text>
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
