import { Button, Group } from "@mantine/core";
import { useDidUpdate } from "@mantine/hooks";
import { useState } from "react";
import { queryString } from "../api/http";
import { LIVE_MS, useResource } from "../api/queries";
import { plural } from "../lib/format";
import { pagePath, useNamed } from "../lib/location";
import { NewTabLink } from "../ui/links";
import { SearchBox } from "../ui/SearchBox";
import { Loaded } from "../ui/states";
import { LogLines } from "./LogLines";

const PAGE_LINES = 1000;

/** Without either position, the end of the log. */
interface Place {
  start?: number;
  before?: number;
}

/** The browser holds one page. The server seeks and searches in the whole log. */
export function ActionLog({ action, attempt, live }: { action: string; attempt: number; live: boolean }) {
  const run = useNamed();
  const [search, setSearch] = useState("");
  const [place, setPlace] = useState<Place>({});
  const [pinned, setPinned] = useState(true);
  const forward = place.start !== undefined;
  const following = pinned && !forward && place.before === undefined;
  const query = useResource(
    "log",
    { run: run.name, action, attempt, search, limit: PAGE_LINES, ...place },
    {
      refetchInterval: live && following && (search ? 3 : 1) * LIVE_MS,
      refetchOnWindowFocus: following,
    },
  );
  useDidUpdate(() => {
    if (following) void query.refetch();
  }, [live, following]);

  function go(to: Place, text = search) {
    setSearch(text);
    setPlace(to);
    setPinned(to.start === undefined);
  }

  const { lines = [], more = false } = query.data ?? {};
  const hasEarlier = forward ? !!place.start : more;
  const moves: [string, boolean, Place][] = [
    ["Start", hasEarlier, { start: 0 }],
    ["Earlier", hasEarlier, { before: lines[0]?.position }],
    ["Later", forward ? more : place.before !== undefined, { start: lines.at(-1)?.next ?? 0 }],
    [live ? "Follow" : "End", !following, {}],
  ];
  return (
    <>
      <Group p="xs" justify="space-between">
        <SearchBox label="Search the log" value={search} onChange={(text) => go({}, text)} />
        <NewTabLink href={pagePath(run, "runs", run.name, "logs.txt") + queryString({ i: action, attempt })}>
          Raw log
        </NewTabLink>
      </Group>
      <div className="pane">
        <Loaded query={query}>
          {() => (
            <LogLines
              key={queryString({ ...place, search })}
              lines={lines}
              search={search}
              pinned={pinned}
              onPin={setPinned}
              onJump={(line) => go({ start: line.position }, "")}
            />
          )}
        </Loaded>
      </div>
      <Group p="xs" justify="space-between">
        <span className="dim">
          {plural(lines.length, "line")}
          {live && following && ", following"}
        </span>
        <Button.Group>
          {moves.map(([label, possible, to]) => (
            <Button key={label} variant="default" disabled={!possible} onClick={() => go(to)}>
              {label}
            </Button>
          ))}
        </Button.Group>
      </Group>
    </>
  );
}
