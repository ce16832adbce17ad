import { Button, Group, Modal, Stack } from "@mantine/core";
import { useDisclosure } from "@mantine/hooks";
import { useMutation } from "@tanstack/react-query";
import { Suspense, type ReactNode } from "react";
import { Failure, Loading } from "./states";

interface Opener {
  label: string;
  title: string;
  primary?: boolean;
  disabled?: boolean;
}

/** A button that opens a dialog. Its content is mounted only while it is open. */
export function Dialog({
  label,
  title,
  primary,
  disabled,
  initiallyOpen,
  onClose,
  children,
}: Opener & { initiallyOpen?: boolean; onClose?: () => void; children: (close: () => void) => ReactNode }) {
  const [opened, { open, close }] = useDisclosure(initiallyOpen, { onClose });
  return (
    <>
      <Button variant={primary ? "filled" : "default"} disabled={disabled} onClick={open}>
        {label}
      </Button>
      <Modal opened={opened} onClose={close} title={<b>{title}</b>} size="lg" closeOnClickOutside={false}>
        <Suspense fallback={<Loading />}>{children(close)}</Suspense>
      </Modal>
    </>
  );
}

interface Operation {
  label: string;
  danger?: boolean;
  disabled?: boolean;
  /** Receives the values of the named fields among the children. */
  perform: (fields: Partial<Record<string, string>>) => Promise<unknown>;
  children: ReactNode;
}

export function Confirm(props: Opener & Operation) {
  return <Dialog {...props}>{(close) => <ConfirmForm {...props} close={close} />}</Dialog>;
}

export function ConfirmForm({ label, danger, disabled, perform, children, close }: Operation & { close: () => void }) {
  // The fields may hold a secret, which must not stay in the cache.
  const operation = useMutation({ mutationFn: perform, onSuccess: close, gcTime: 0 });
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        operation.mutate(Object.fromEntries(new FormData(event.currentTarget)) as Record<string, string>);
      }}
    >
      <Stack>
        {children}
        <Failure error={operation.error} />
        <Group justify="end" gap="xs">
          <Button variant="default" onClick={close}>
            Cancel
          </Button>
          <Button type="submit" color={danger ? "red.9" : undefined} disabled={disabled} loading={operation.isPending}>
            {label}
          </Button>
        </Group>
      </Stack>
    </form>
  );
}
