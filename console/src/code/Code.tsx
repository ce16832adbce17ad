import "./code.css";
import { Group, NativeSelect, Stack, Switch } from "@mantine/core";
import { useEffect, useRef, useState } from "react";
import { Recovered } from "../action/Reuse";
import type { CodeView } from "../api/types";
import { plural, visible } from "../lib/format";
import { useUrlState } from "../lib/location";
import type { Tree } from "../run/tree";
import { useSelected } from "../run/useSelected";
import { Loaded, Notice } from "../ui/states";
import { useCode } from "./useCode";

const CONTEXT_LINES = 4;
const SIGNS = { "": "", changed: "", added: "+", removed: "−" };

/** The code of the selected action. A recovery's root has the report of what was reused; others have it here. */
export default function Code({ tree }: { tree: Tree }) {
  const [selected] = useSelected();
  const [{ file, attempt }, update] = useUrlState();
  const [whole, setWhole] = useState(false);
  const query = useCode(selected, tree.nodes.get(selected)?.end !== Infinity, file, attempt);
  return (
    <Loaded query={query}>
      {(view) => {
        const changed = view.lines.some(([change]) => change);
        return (
          <>
            <Stack px="xs" pb="xs" gap="xs" className="code-notes">
              {view.file && (
                <Group gap="sm">
                  <NativeSelect
                    aria-label="File"
                    maw="100%"
                    data={view.files.map(({ name, change }) => ({
                      value: name,
                      label: visible(change ? `${name} (${change})` : name),
                    }))}
                    value={view.file}
                    onChange={({ target }) => update({ file: target.value })}
                  />
                  {changed && <Switch label="Whole file" checked={whole} onChange={() => setWhole(!whole)} />}
                </Group>
              )}
              {view.problem && <Notice state="waiting">{visible(view.problem)}</Notice>}
              {view.earlier && <span className="dim">{visible(summary(view))}</span>}
            </Stack>
            {view.lines.length > 0 && <Listing key={view.file} {...view} folded={changed && !whole} />}
            {selected !== tree.root.id && (
              <div className="code-recovery" tabIndex={view.earlier ? 0 : undefined}>
                <Recovered ended={tree.root.action?.end?.toString()} />
              </div>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

export function summary({ earlier, files, other_changes: others }: CodeView): string {
  const count = files.filter(({ change }) => change).length;
  const sources = count ? `${plural(count, "source file")} changed` : "No source file changed";
  return `${sources} since run ${earlier}.${others.length ? ` Changed, and not shown: ${others.join(", ")}.` : ""}`;
}

export function Listing({ file, lines, failure, folded }: CodeView & { folded: boolean }) {
  const failed = failure?.file === file ? failure.number : 0;
  const isFailed = ([change, number]: CodeView["lines"][number]) => change !== "removed" && number === failed;
  const matters = lines.map((line) => !!line[0] || isFailed(line));
  const isShown = (index: number) =>
    !folded || matters.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).includes(true);
  const scroller = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const line = scroller.current?.querySelector<HTMLElement>("[data-failed]");
    scroller.current?.scrollTo({ top: line ? line.offsetTop - scroller.current.clientHeight / 3 : 0 });
  }, [failed, folded]);
  return (
    <div ref={scroller} className="listing" role="region" aria-label="Source" tabIndex={0}>
      {lines.map((line, index) => {
        const [change, number, text] = line;
        const Text = change === "added" ? "ins" : change === "removed" ? "del" : "span";
        if (!isShown(index)) return (index === 0 || isShown(index - 1)) && <hr key={index} />;
        return (
          <div key={index} data-change={change || undefined} data-failed={isFailed(line) || undefined}>
            <span className="number">{number}</span>
            <span className="number">{SIGNS[change]}</span>
            <span>
              <Text>{visible(text)}</Text>
              {isFailed(line) && <b>← failed here</b>}
            </span>
          </div>
        );
      })}
    </div>
  );
}
