import { Group, NativeSelect, Stack } from "@mantine/core";
import { useInputState } from "@mantine/hooks";
import { keepPreviousData } from "@tanstack/react-query";
import { useState } from "react";
import { LIVE_MS, useResource } from "../api/queries";
import { contains } from "../lib/format";
import { SearchBox } from "../ui/SearchBox";
import { Loaded } from "../ui/states";
import { LogLines } from "./LogLines";

export function AppLog({ name }: { name: string }) {
  const [search, setSearch] = useState("");
  const [replica, setReplica] = useInputState("");
  const [pinned, setPinned] = useState(true);
  const query = useResource(
    "app-log",
    { name, search, limit: 1000 },
    { refetchInterval: pinned && 2 * LIVE_MS, placeholderData: keepPreviousData },
  );
  const replicas = new Set([...(query.data ?? []).map((line) => line.replica), replica].filter(Boolean));
  return (
    <Stack className="card" h={320} gap={0}>
      <Group p="xs" gap="xs">
        <SearchBox label="Search recent lines" value={search} onChange={setSearch} />
        <NativeSelect
          aria-label="Replica"
          data={[{ value: "", label: "All replicas" }, ...replicas]}
          value={replica}
          onChange={setReplica}
        />
      </Group>
      <Loaded query={query}>
        {(lines) => (
          <LogLines
            lines={lines.filter((line) => contains(line.text, search) && (!replica || line.replica === replica))}
            search={search}
            pinned={pinned}
            onPin={setPinned}
          />
        )}
      </Loaded>
    </Stack>
  );
}
