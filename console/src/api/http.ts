export type Params = Record<string, string | number | undefined>;

export class Unreachable extends Error {
  override message = "The server cannot be reached.";
}

export class NotFound extends Error {}

export class Forbidden extends Error {}

export class AlreadyExists extends Error {}

export function queryString(params: Params): string {
  const pairs = Object.entries(params).filter(([, value]) => value !== undefined && value !== "");
  return pairs.length ? `?${new URLSearchParams(pairs.map(([key, value]) => [key, String(value)])).toString()}` : "";
}

/** Throws the server's message for an error, and opens the login page when the session has ended. */
export async function request(url: string, init?: RequestInit): Promise<Response> {
  const response = await fetch(url, init).catch(() => {
    throw new Unreachable();
  });
  if (response.ok) return response;
  if (response.status === 401)
    location.replace(`/login${queryString({ next: location.pathname + location.search, ended: 1 })}`);
  if (response.status === 502 || response.status === 504) throw new Unreachable();
  const Failed = response.status === 403 ? Forbidden : Error;
  if (!response.headers.get("content-type")?.includes("json")) throw new Failed(await response.text());
  const body = (await response.json()) as { code?: string; message?: string; error?: string };
  if (body.code === "already_exists") throw new AlreadyExists(body.message);
  throw new (response.status === 404 ? NotFound : Failed)(body.message ?? body.error);
}

export async function get<T>(url: string, signal?: AbortSignal): Promise<T> {
  return (await request(url, { signal })).json() as Promise<T>;
}

/** JavaScript writes a literal's -0.0 as 0. Protobuf reads it from a string too. */
const keepSign = (key: string, value: unknown) => (key === "floatValue" && Object.is(value, -0) ? "-0.0" : value);

/** A dialog stays open while it waits, so the wait must end. */
const CHANGE_TIMEOUT_MS = 60_000;

/** A change has the `key` that `useOperation` gives it. The server performs it once, however often it is sent. */
export async function post<T>(url: string, body: unknown, key?: string): Promise<T> {
  const init = {
    method: "POST",
    headers: { "content-type": "application/json", ...(key && { "idempotency-key": key }) },
    signal: key ? AbortSignal.timeout(CHANGE_TIMEOUT_MS) : undefined,
    body: JSON.stringify(body, keepSign),
  };
  return (await request(url, init)).json() as Promise<T>;
}
