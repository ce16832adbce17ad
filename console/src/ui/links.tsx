import { Anchor, Button } from "@mantine/core";
import type { ComponentProps, MouseEvent, ReactNode } from "react";
import { visible } from "../lib/format";
import { useGo } from "../lib/location";

export function Link({ children, ...props }: ComponentProps<"a"> & { href: string }) {
  const go = useGo();
  function follow(event: MouseEvent) {
    if (event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    go(props.href);
  }
  return (
    <Anchor {...props} onClick={follow}>
      {typeof children === "string" ? visible(children) : children}
    </Anchor>
  );
}

/** Leads to where something is done. Screen readers also get what it is `about`, as a list has several. */
export function LinkButton({ href, about, children }: { href: string; about: string; children: string }) {
  const go = useGo();
  return (
    <Button variant="default" flex="none" aria-label={`${children} ${about}`} onClick={() => go(href)}>
      {children}
    </Button>
  );
}

/** Tasks supply some of these URLs, so anything but a web address stays text. */
export function NewTabLink({ href = "", children }: { href?: string; children?: ReactNode }) {
  if (!/^(https?:\/\/|\/v2\/)/i.test(href))
    return (
      <span>
        {children} {visible(href)}
      </span>
    );
  return (
    <Anchor href={href} target="_blank" rel="noopener noreferrer">
      {children ?? visible(href)}
    </Anchor>
  );
}
