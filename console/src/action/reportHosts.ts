/** The SDK's template links to this font in every report, and looks fine without it. */
const TEMPLATE_FONT = "https://fonts.googleapis.com/css?family=Lato:300,400,700";

/** The origin that a report was not allowed to reach. Its own scripts can send any message. */
export function blockedOrigin(message: unknown): string | undefined {
  const url = (message as { blocked?: unknown } | null | undefined)?.blocked;
  if (typeof url !== "string" || url.startsWith(TEMPLATE_FONT)) return undefined;
  return /^https?:\/\/[-a-z0-9.]{1,253}(:\d{1,5})?(?=\/|$)/.exec(url)?.[0];
}

export const isAllowed = (origin: string, hosts: string[]) =>
  origin.startsWith("https://") &&
  hosts
    .map((host) => host.toLowerCase().replace(/:443$/, ""))
    .some((host) => (host.startsWith("*.") ? origin.endsWith(host.slice(1)) : origin === `https://${host}`));

const ALLOWABLE = /^https:\/\/([a-z0-9][-a-z0-9]*(?:\.[-a-z0-9]+)*(?::\d{1,5})?)$/;

/** The server's options for allowing `origins` as well as the present `hosts`. Empty if none can be allowed. */
export function allowingOptions(origins: string[], hosts: string[]): string {
  const added = origins.flatMap((origin) => ALLOWABLE.exec(origin)?.[1] ?? []);
  if (!added.length) return "";
  return [...hosts.filter(Boolean), ...added]
    .map((host) => `--report-hosts ${host.startsWith("*") ? `'${host}'` : host}`)
    .join(" ");
}
