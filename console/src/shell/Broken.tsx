import { Button, Group } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useEffect, useRef } from "react";
import { sessionQuery } from "../api/session";
import { Page } from "../ui/layout";
import { Failure } from "../ui/states";

/** Replaces a view that failed, usually because its script could not be fetched. Only a reload fetches it again. */
export function Broken({ error }: { error?: unknown }) {
  const { isError: lost } = useQuery(sessionQuery);
  const wasLost = useRef(false);
  useEffect(() => {
    if (lost) wasLost.current = true;
    else if (wasLost.current) location.reload();
  }, [lost]);
  return (
    <Page title="This view could not be loaded">
      {lost ? "It will open when the server is back." : <Failure error={error} />}
      <Group>
        <Button onClick={() => location.reload()}>Reload</Button>
      </Group>
    </Page>
  );
}
