import { Button, Stack, Text } from "@mantine/core";
import { useState } from "react";
import { useResource } from "../api/queries";
import type { NamedValue, Values } from "../api/types";
import { visible } from "../lib/format";
import { useNamed } from "../lib/location";
import { CodeBlock, Section } from "../ui/layout";
import { Loaded } from "../ui/states";
import { StoredFiles } from "./StoredFiles";

const FILES_AT_A_TIME = 10;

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
          <FilesOf name={name} files={files} />
        </Stack>
      ))}
    </Section>
  );
}

/** Each makes requests of its own, so a long list appears in parts. */
function FilesOf({ name, files }: Pick<NamedValue, "name" | "files">) {
  const [shown, setShown] = useState(FILES_AT_A_TIME);
  const more = Math.min(FILES_AT_A_TIME, files.length - shown);
  return (
    <>
      {files.slice(0, shown).map(({ place, ...stored }, index) => (
        <div key={index} role="group" aria-label={visible(place)}>
          {place !== name && <span className="dim">{visible(place)}</span>}
          <StoredFiles {...stored} />
        </div>
      ))}
      {more > 0 && (
        <Button size="compact-xs" variant="default" mr="auto" onClick={() => setShown(shown + more)}>
          Show {more} more
        </Button>
      )}
    </>
  );
}
