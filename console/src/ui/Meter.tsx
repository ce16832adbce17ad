import { Group, Progress, Stack } from "@mantine/core";

interface Props {
  label: string;
  used: number;
  total?: number;
  suffix: string;
  format?: (value: number) => string;
}

const rounded = (value: number) => value.toLocaleString(undefined, { maximumFractionDigits: 2 });

export function Meter({ label, used, total, suffix, format = rounded }: Props) {
  return (
    <Stack gap={4}>
      <Group justify="space-between">
        {label}
        <span className="dim">
          {format(used)}
          {total ? ` of ${format(total)}` : ", none"} {suffix}
        </span>
      </Group>
      {!!total && (
        <Progress
          aria-label={label}
          value={Math.min(100, (100 * used) / total)}
          color={used > total ? "orange" : undefined}
        />
      )}
    </Stack>
  );
}
