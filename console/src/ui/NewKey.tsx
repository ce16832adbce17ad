import { Button, CopyButton, Stack, Text } from "@mantine/core";
import type { ReactNode } from "react";
import { CodeBlock } from "./layout";

export function NewKey({ value, children }: { value: string; children: ReactNode }) {
  return (
    <Stack component="section" aria-label="New key">
      <Text>Copy the key now, and send it over a private channel. It is not shown again.</Text>
      <CodeBlock text={value} />
      <CopyButton value={value}>
        {({ copied, copy }) => (
          <Button variant="default" mr="auto" onClick={copy}>
            {copied ? "Copied" : "Copy key"}
          </Button>
        )}
      </CopyButton>
      {children}
    </Stack>
  );
}
