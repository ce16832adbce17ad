import { Stack, Text } from "@mantine/core";
import { useResource } from "../api/queries";
import type { Values } from "../api/types";
import { visible } from "../lib/format";
import { useNamed } from "../lib/location";
import { CodeBlock, Section } from "../ui/layout";
import { Loaded } from "../ui/states";
import { StoredFiles } from "./StoredFiles";

export function ActionValues({ action }: { action: string }) {
  const query = useResource("values", { run: useNamed().name, action }, { refetchInterval: false });
  return (
    <Loaded query={query}>
      {({ inputs, outputs }) => (
        <Stack gap="lg">
          <ValueList title="Inputs" {...inputs} />
          <ValueList title="Outputs" {...outputs} />
        </Stack>
      )}
    </Loaded>
  );
}

function ValueList({ title, problem, values = [] }: Values & { title: string }) {
  return (
    <Section order={3} title={title}>
      {!values.length && <Text c="dimmed">{problem ?? "None"}</Text>}
      {values.map(({ name, kind, text, files }) => (
        <Stack key={`${kind} ${name}`} gap={4}>
          <span>
            {visible(name)} <span className="dim">{kind}</span>
          </span>
          <CodeBlock text={text || '""'} />
          {files.map((file, index) => (
            <StoredFiles key={index} {...file} />
          ))}
        </Stack>
      ))}
    </Section>
  );
}
