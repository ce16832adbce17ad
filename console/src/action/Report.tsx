import { Box, Button, Group, Stack } from "@mantine/core";
import { useWindowEvent } from "@mantine/hooks";
import { useRef, useState } from "react";
import { queryString } from "../api/http";
import { pageFact } from "../api/session";
import { pagePath, useNamed } from "../lib/location";
import { CodeBlock } from "../ui/layout";
import { NewTabLink } from "../ui/links";
import { Notice } from "../ui/states";
import { allowingOptions, blockedOrigin, isAllowed } from "./reportHosts";

const MAX_ORIGINS = 10;
const names = (origins: string[]) => origins.map((origin) => origin.replace("https://", "")).join(", ");

/** `version` reloads the report when it changes. */
export function Report({ action, attempt, version }: { action: string; attempt: number; version: string }) {
  const run = useNamed();
  const frame = useRef<HTMLIFrameElement>(null);
  const [external, setExternal] = useState<1>();
  const [blocked, setBlocked] = useState<string[]>([]);
  useWindowEvent("message", ({ source, data }) => {
    const origin = source === frame.current?.contentWindow && blockedOrigin(data);
    if (origin && origin !== location.origin)
      setBlocked((known) => (known.includes(origin) || known.length >= MAX_ORIGINS ? known : [...known, origin]));
  });
  const url = (framed?: 1) =>
    pagePath(run, "runs", run.name, "report") + queryString({ i: action, attempt, external, framed });
  const hosts = pageFact("report_hosts").split(" ");
  const allowed = blocked.filter((origin) => isAllowed(origin, hosts));
  const forbidden = blocked.filter((origin) => !allowed.includes(origin));
  return (
    <>
      <Stack p="xs" gap="xs" aria-live="polite">
        {allowed.length > 0 && !external && (
          <Notice state="waiting">
            <Group justify="space-between">
              <Box flex="1 1 16em">
                This report needs content from {names(allowed)}. If you load it, the report can contact the hosts that
                this server allows.
              </Box>
              <Button flex="none" onClick={() => setExternal(1)}>
                Load external content
              </Button>
            </Group>
          </Notice>
        )}
        {forbidden.length > 0 && <Blocked origins={forbidden} hosts={hosts} />}
        <Group justify="end">
          <NewTabLink href={url()}>Open in a new tab</NewTabLink>
        </Group>
      </Stack>
      <iframe
        key={version + url()}
        ref={frame}
        className="report"
        title="Report"
        src={url(1)}
        sandbox="allow-scripts"
        referrerPolicy="no-referrer"
      />
    </>
  );
}

/** `hosts` are those that the server allows now. */
function Blocked({ origins, hosts }: { origins: string[]; hosts: string[] }) {
  const options = allowingOptions(origins, hosts);
  const restart = pageFact("restart_command");
  const remedy = restart
    ? "If you trust the host, you can instead restart the server. Add any other options that you started it with:"
    : "If you trust the host, an admin can instead restart the server with these options:";
  return (
    <Notice state="waiting">
      <Stack gap="xs">
        <div>
          Content from {names(origins)} was blocked, so this report may be incomplete. Embed it in the report.{" "}
          {origins.some((origin) => !origin.startsWith("https://")) && "Only HTTPS can be allowed. "}
          {options && remedy}
        </div>
        {options && <CodeBlock text={`${restart} ${options}`.trim()} />}
      </Stack>
    </Notice>
  );
}
