import { Text } from "@mantine/core";
import type { AppStatistics, RevisionStatistics } from "../api/types";
import { bytes, dateTime, duration, visible } from "../lib/format";
import { DataTable, type Column } from "../ui/DataTable";
import { Section } from "../ui/layout";

const UNKNOWN = "n/a";

const latency = (name: "p50" | "p95" | "p99"): Column<RevisionStatistics> => [
  `Latency ${name}`,
  ({ latency_ms }) => (latency_ms ? duration(latency_ms[name]) : UNKNOWN),
];

export function Statistics({ since, coverage, revisions }: AppStatistics) {
  const split = revisions.some(({ revision }) => !revision);
  return (
    <Section title="Statistics" actions={<Text c="dimmed">Since {dateTime(since)}</Text>}>
      <DataTable
        rows={revisions}
        rowKey={({ revision }) => String(revision)}
        columns={[
          ["Revision", ({ revision }) => revision || "Unknown"],
          ["Responses", ({ responses }) => (responses ? <Responses responses={responses} /> : UNKNOWN)],
          latency("p50"),
          latency("p95"),
          latency("p99"),
          ["Cold starts", (row) => row.revision > 0 && coldStarts(row)],
          ["Memory", ({ revision, memory_bytes: size }) => revision > 0 && (size === null ? UNKNOWN : bytes(size))],
          ["Restarts", (row) => row.revision > 0 && <Restarts {...row} />],
        ]}
      />
      {split && (
        <Text c="dimmed">While traffic is split, only requests to the URL of a tag have a known revision.</Text>
      )}
      {coverage && <Text c="dimmed">{coverage}</Text>}
    </Section>
  );
}

function coldStarts({ cold_starts: count, cold_start_seconds: seconds }: RevisionStatistics) {
  return seconds === null ? "0" : `${count.toLocaleString()} (mean ${duration(seconds * 1000)})`;
}

function Responses({ responses }: { responses: Record<string, number> }) {
  const counts = Object.entries(responses);
  const total = counts.reduce((sum, [, count]) => sum + count, 0);
  if (!total) return "0";
  return counts.map(([status, count]) => (
    <Text key={status} inherit c={Number(status) >= 500 ? "var(--red)" : undefined}>
      <b>{status}</b> × {count.toLocaleString()} ({((100 * count) / total).toFixed(1)}%)
    </Text>
  ));
}

function Restarts({ restarts, last_restart: last }: RevisionStatistics) {
  if (!last) return "0";
  return (
    <>
      {Object.entries(restarts).map(([cause, count]) => (
        <Text key={cause} inherit c="var(--red)">
          <b>{visible(cause)}</b> × {count.toLocaleString()}
        </Text>
      ))}
      <Text inherit c="dimmed" maw={320}>
        {dateTime(last.at)}: {visible(last.message)}
      </Text>
    </>
  );
}
