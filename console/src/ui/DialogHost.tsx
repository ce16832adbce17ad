import { Modal } from "@mantine/core";
import { useIsMutating } from "@tanstack/react-query";
import { useLocation } from "@tanstack/react-router";
import { createContext, Fragment, Suspense, use, useEffect, useState, type ReactNode } from "react";
import { OPERATIONS } from "../api/operation";
import { Loading } from "./states";

interface Content {
  title: string;
  children: (close: () => void) => ReactNode;
}

interface Opened extends Content {
  id: number;
  pathname: string;
  /** The opener and its ancestors, innermost first. */
  origins: HTMLElement[];
}

const Open = createContext<(content: Content, opener: HTMLElement | null) => void>(() => undefined);

export const useOpenDialog = () => use(Open);

/**
 * Shows the one open dialog, with the data that its opener had when it was pressed.
 *
 * Polling removes rows and buttons at any time, also because of the dialog's own operation. The dialog outlives them,
 * until the user closes it or leaves the page. It cannot be closed while its outcome is still to come.
 */
export function DialogHost({ children }: { children: ReactNode }) {
  const { pathname } = useLocation();
  const [dialog, setDialog] = useState<Opened>();
  const [closed, setClosed] = useState<Opened>();
  const pending = useIsMutating(OPERATIONS) > 0;
  if (dialog && dialog.pathname !== pathname) setDialog(undefined);

  function open(content: Content, opener: HTMLElement | null) {
    const origins: HTMLElement[] = [];
    for (let each = opener; each; each = each.parentElement) origins.push(each);
    setDialog({ ...content, id: (dialog?.id ?? 0) + 1, pathname, origins });
  }
  function close() {
    setClosed(dialog);
    setDialog(undefined);
  }
  useEffect(() => {
    const origin = closed?.origins.find((each) => each.isConnected && !each.matches(":disabled"));
    if (origin && origin.tabIndex < 0) origin.tabIndex = -1;
    origin?.focus({ preventScroll: true });
  }, [closed]);

  return (
    <Open value={open}>
      {children}
      <Modal
        opened={!!dialog}
        onClose={() => pending || close()}
        title={<b>{dialog?.title}</b>}
        size="lg"
        closeOnClickOutside={false}
        returnFocus={false}
      >
        <Suspense fallback={<Loading />}>
          <Fragment key={dialog?.id}>{dialog?.children(close)}</Fragment>
        </Suspense>
      </Modal>
    </Open>
  );
}
