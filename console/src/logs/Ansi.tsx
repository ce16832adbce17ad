import Anser from "anser";
import { memo } from "react";
import { visible } from "../lib/format";

/** Keeps the hue of a colour. The theme sets its lightness, so that it is readable on either background. */
const themed = (rgb: string, alpha = 1) =>
  rgb ? `oklch(from rgb(${rgb}) var(--ansi-lightness) min(c, 0.15) h / ${alpha})` : undefined;

export const Ansi = memo(function Ansi({ text }: { text: string }) {
  const parts: (Anser.AnserJsonEntry & { isInverted?: boolean })[] = Anser.ansiToJson(text, { remove_empty: true });
  return parts.map(({ content, fg, bg, decorations, isInverted }, index) => (
    <span
      key={index}
      data-ansi={decorations.join(" ")}
      style={
        isInverted
          ? { color: "var(--ground)", background: themed(bg) }
          : { color: themed(fg), background: themed(bg, 0.12) }
      }
    >
      {visible(content)}
    </span>
  ));
});
