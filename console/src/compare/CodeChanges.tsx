import { Stack } from "@mantine/core";
import { ONCE, useResource } from "../api/queries";
import type { CodeView, Summary } from "../api/types";
import { Listing, summary } from "../code/Code";
import { visible } from "../lib/format";
import { Section } from "../ui/layout";
import { Loaded, Notice } from "../ui/states";

const MAX_FILES = 20;

interface Sides {
  before: Summary;
  after: Summary;
}

const useChanges = ({ before, after }: Sides, file?: string) =>
  useResource(
    "code",
    { run: after.run, action: after.action, base: before.run, base_action: before.action, file },
    ONCE,
  );

/** The lines that differ between the code of two runs or calls. */
export function CodeChanges(sides: Sides) {
  const query = useChanges(sides);
  const changed = ({ files }: CodeView) => files.filter(({ change }) => change).map(({ name }) => name);
  return (
    <Section title="Changes in code">
      <Loaded query={query}>
        {(view) => (
          <>
            <span className="dim">
              {visible(view.earlier ? summary(view) : view.problem)}
              {changed(view).length > MAX_FILES && ` The first ${MAX_FILES} are shown.`}
            </span>
            {changed(view)
              .slice(0, MAX_FILES)
              .map((file) => (
                <FileChanges key={file} file={file} {...sides} />
              ))}
          </>
        )}
      </Loaded>
    </Section>
  );
}

function FileChanges({ file, ...sides }: Sides & { file: string }) {
  const query = useChanges(sides, file);
  return (
    <Stack className="card" gap={0} mah={480}>
      <b className="padded">{visible(file)}</b>
      <Loaded query={query}>
        {(view) =>
          view.problem ? (
            <Notice state="waiting">{visible(view.problem)}</Notice>
          ) : (
            <Listing {...view} failure={null} folded />
          )
        }
      </Loaded>
    </Stack>
  );
}
