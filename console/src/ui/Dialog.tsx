import { Button, Group, Stack } from "@mantine/core";
import { useEffect, useEffectEvent, useRef, type ReactNode } from "react";
import { useOperation } from "../api/operation";
import { visible } from "../lib/format";
import { useOpenDialog } from "./DialogHost";
import { Announcement, Failure, Notice } from "./states";

interface Opener {
  label: string;
  title: string;
  primary?: boolean;
  disabled?: boolean;
}

interface Props extends Opener {
  initiallyOpen?: boolean;
  onOpen?: () => void;
  /** The function of the render in which the dialog was opened. Later renders do not reach the dialog. */
  children: (close: () => void) => ReactNode;
}

/** A button that opens a dialog in `DialogHost`. */
export function Dialog({ label, title, primary, disabled, initiallyOpen, onOpen, children }: Props) {
  const openDialog = useOpenDialog();
  const button = useRef<HTMLButtonElement>(null);
  function open() {
    openDialog({ title, children }, button.current);
    onOpen?.();
  }
  const openUnasked = useEffectEvent(open);
  useEffect(() => {
    if (initiallyOpen) openUnasked();
  }, [initiallyOpen]);
  return (
    <Button ref={button} variant={primary ? "filled" : "default"} disabled={disabled} onClick={open}>
      {label}
    </Button>
  );
}

export type Fields = Partial<Record<string, string>>;

interface Operation {
  label: string;
  danger?: boolean;
  disabled?: boolean;
  /** Receives the named fields among the children, and the key for `post`. Returns what has happened. */
  perform: (fields: Fields, key: string) => Promise<ReactNode>;
  children: ReactNode;
}

export function Confirm(props: Opener & Operation) {
  return <Dialog {...props}>{(close) => <ConfirmForm {...props} close={close} />}</Dialog>;
}

/** After a success, the outcome replaces the form until the user closes the dialog. */
export function ConfirmForm({ label, danger, disabled, perform, children, close }: Operation & { close: () => void }) {
  const { submit, outcome, error, isPending, isSuccess } = useOperation(perform);
  if (isSuccess) {
    return (
      <Stack>
        <Announcement role="status">
          {typeof outcome === "string" ? <Notice state="succeeded">{visible(outcome)}</Notice> : outcome}
        </Announcement>
        <Group justify="end">
          <Button onClick={close}>Done</Button>
        </Group>
      </Stack>
    );
  }
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        submit(Object.fromEntries(new FormData(event.currentTarget)) as Fields);
      }}
    >
      <Stack>
        {children}
        <Refusal error={error} />
        <Group justify="end" gap="xs">
          <Button variant="default" disabled={isPending} onClick={close}>
            Cancel
          </Button>
          <Button type="submit" color={danger ? "red.9" : undefined} disabled={disabled} loading={isPending}>
            {label}
          </Button>
        </Group>
      </Stack>
    </form>
  );
}

/** The error of an operation. */
export function Refusal({ error }: { error: unknown }) {
  return (
    error instanceof Error && (
      <Announcement>
        <Failure error={error} />
      </Announcement>
    )
  );
}

/** The outcome of an operation that had nothing left to do. */
export const Unchanged = ({ children }: { children: string }) => <Notice state="waiting">{visible(children)}</Notice>;
