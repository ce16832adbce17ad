import { Text } from "@mantine/core";
import { useResource } from "../api/queries";
import type { TriggerChange } from "../api/types";
import { DataTable } from "../ui/DataTable";
import { Section } from "../ui/layout";
import { When } from "../ui/When";

function describe({ change, active, switched }: TriggerChange): string {
  const state = active ? "Activated" : "Deactivated";
  return {
    deployment: switched ? `${state} by a deployment` : `Deployed, and left ${active ? "active" : "inactive"}`,
    switch: `${state} by hand`,
    overlap: "Overlap policy changed",
    deletion: "Deleted",
  }[change];
}

export function History({ trigger }: { trigger: string }) {
  const { data } = useResource("trigger-history", { trigger });
  if (!data) return null;
  return (
    <Section title="History">
      <Text>
        {data.keeps_state
          ? "If you activate or deactivate this trigger, that holds until a deployment changes its auto_activate."
          : "If you activate or deactivate this trigger, its next deployment restores the auto_activate in its code."}
      </Text>
      <DataTable
        rows={data.changes}
        rowKey={({ revision }) => String(revision)}
        maxHeight={300}
        dense
        columns={[
          ["When", ({ at }) => <When at={at} />],
          ["Change", describe],
          ["User", ({ by }) => by],
          ["Task version", ({ version }) => version],
        ]}
      />
    </Section>
  );
}
