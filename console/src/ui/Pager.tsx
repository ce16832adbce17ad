import { Button, Group } from "@mantine/core";
import { useUrlState } from "../lib/location";

export const PAGE_SIZE = 50;

export const useOffset = () => Math.max(0, parseInt(useUrlState()[0].from ?? "") || 0);

export function Pager({ more }: { more: boolean }) {
  const [, update] = useUrlState();
  const offset = useOffset();
  const turn = (by: number) => update({ from: Math.max(0, offset + by) || undefined }, "push");
  return (
    (more || offset > 0) && (
      <Group justify="end" gap="xs">
        <Button variant="default" disabled={!offset} onClick={() => turn(-PAGE_SIZE)}>
          Previous
        </Button>
        <Button variant="default" disabled={!more} onClick={() => turn(PAGE_SIZE)}>
          Next
        </Button>
      </Group>
    )
  );
}
