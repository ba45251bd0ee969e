/** Sends one request to the API, and converts its answer or its error. */

import { words } from "../i18n/current";
import type { Answer, AnswerBody, Known, Verb } from "./answers";

/**
 * A refused or failed request. `message` is the error text for the user.
 * `status` is 0 if there was no answer.
 */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly fields: Readonly<Record<string, string>> = {},
    /** The error message without the errors of individual parameters. Those are in `fields`. */
    readonly head: string = message,
  ) {
    super(message);
    this.name = "ApiError";
  }
}

/** Returns whether a save was refused because somebody else had changed the same file. */
export const isEdited = (error: unknown): boolean =>
  error instanceof ApiError && error.message === words().errors.edited;

/** Returns whether a request got no answer from the server that serves this page. */
export const isUnanswered = (error: unknown): boolean => error instanceof ApiError && error.status === 0;

/**
 * Returns whether a request got no answer, either from this server or from the node to which it was
 * forwarded.
 */
export const isSilent = (error: unknown): boolean =>
  error instanceof ApiError && (error.status === 0 || UNREACHABLE_STATUSES.has(error.status));

export type { Verb };
/** The parameters of a request. An array is sent by repeating the name: `a=1&a=2`. */
export type Parameters = Readonly<Record<string, string | number | readonly string[] | undefined>>;

const SENDS_PASSWORD =
  /^\/(access\/(ticket|password|tfa\/)|cluster\/config\/join$|kvorum\/cluster\/qdevice$)/;
/** The status codes with which a proxy or a node reports that it could not reach the next server. */
const UNREACHABLE_STATUSES = new Set([502, 504, 595, 596]);
/** The server's error message when a save carries an outdated digest of the file. */
const OUTDATED_DIGEST = /detected modified configuration/;
/**
 * How long to wait for an answer.
 * Changes get more time than reads, because the server may have to ask other nodes.
 */
const DEADLINE_MS = { read: 30_000, write: 90_000 };

let csrfToken = "";
let onUnauthorized: (reason: string) => void = () => undefined;

/** Sets the CSRF token that is sent with every change from now on. */
export function setCsrfToken(token: string): void {
  csrfToken = token;
}

/** Sets the function that is called when the server no longer accepts the ticket. */
export function whenUnauthorized(listener: (reason: string) => void): void {
  onUnauthorized = listener;
}

/**
 * Calls `/api2/json{path}` and returns the answer's data.
 *
 * Throws ApiError with the server's message. Status 401 also ends the session. Requests that carry a password
 * are an exception, because for them 401 may just mean that the password is wrong.
 */
export async function call<V extends Verb, Path extends string>(
  verb: V,
  path: Known<Path, V>,
  parameters: Parameters = {},
): Promise<Answer<Path, V>> {
  return (await exchange(verb, path, parameters)).data as Answer<Path, V>;
}

/** Like `call`, but returns the whole answer and not only its data. */
export async function readAnswer<Path extends string>(path: Known<Path>): Promise<AnswerBody<Path>> {
  return (await exchange("GET", path, {})) as AnswerBody<Path>;
}

/**
 * Downloads a file with a POST request, and throws like `call`.
 * A plain link won't do, because each answer may differ.
 */
export async function readFile<Path extends string>(
  format: string,
  path: Known<Path, "POST">,
  parameters: Parameters = {},
): Promise<Blob> {
  const response = await send("POST", path, encode(parameters), format);
  return response.ok ? response.blob() : throwApiError(response, path, await readBody(response));
}

/** Returns whether the node that serves this page answers at all within `deadlineMs`. */
export async function answersWithin(deadlineMs: number): Promise<boolean> {
  try {
    const signal = AbortSignal.timeout(deadlineMs);
    return !UNREACHABLE_STATUSES.has(
      (await fetch("/api2/json/version", { cache: "no-store", signal })).status,
    );
  } catch {
    return false;
  }
}

/** Returns the CSRF header for a change that is sent without `call`, such as an upload. */
export function csrfHeaders(): Readonly<Record<string, string>> {
  return { CSRFPreventionToken: csrfToken };
}

/**
 * Parses the answer to a request that was sent without `call`.
 * Returns its data, or the error message as `failure`.
 */
export function parseAnswer(
  status: number,
  reason: string,
  text: string,
): { data?: unknown; failure?: string } {
  let body: Body = {};
  try {
    body = (JSON.parse(text) as Body | null) ?? {};
  } catch {
    // The body is not JSON. It may be a proxy's error page, which has no message for the user.
  }
  if (status >= 200 && status < 300) return { data: body.data };
  const response = { status, statusText: reason } as Response;
  return { failure: translateError(status, mainMessage(response, body), "") ?? fullMessage(response, body) };
}

async function exchange(verb: Verb, path: string, parameters: Parameters): Promise<Body> {
  const response = await send(verb, path, encode(parameters));
  const body = await readBody(response);
  return response.ok ? body : throwApiError(response, path, body);
}

function throwApiError(response: Response, path: string, body: Body): never {
  const translated = translateError(response.status, mainMessage(response, body), path);
  const message = translated ?? fullMessage(response, body);
  if (response.status === 401 && !SENDS_PASSWORD.test(path)) onUnauthorized(message);
  throw new ApiError(response.status, message, body.errors ?? {}, translated ?? mainMessage(response, body));
}

async function send(verb: Verb, path: string, form: URLSearchParams, format = "json"): Promise<Response> {
  // Only GET puts its parameters into the URL. A DELETE may carry a password, and URLs end up in logs.
  const isGet = verb === "GET";
  const queryString = isGet && form.size > 0 ? `?${form.toString()}` : "";
  const request: RequestInit = {
    method: verb,
    credentials: "same-origin",
    cache: "no-store",
    signal: AbortSignal.timeout(isGet ? DEADLINE_MS.read : DEADLINE_MS.write),
  };
  if (verb !== "GET") request.headers = { CSRFPreventionToken: csrfToken };
  if (!isGet) request.body = form;
  try {
    return await fetch(`/api2/${format}${path}${queryString}`, request);
  } catch {
    // The browser's own message, "Failed to fetch", adds nothing.
    throw new ApiError(0, words().errors.silent);
  }
}

function encode(parameters: Parameters): URLSearchParams {
  const form = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    for (const item of Array.isArray(value) ? (value as readonly string[]) : [value]) {
      if (item !== undefined) form.append(name, String(item));
    }
  }
  return form;
}

/** The fields that any answer may have. Some lists come with additional fields next to `data`. */
export interface Body {
  data?: unknown;
  message?: string;
  errors?: Record<string, string>;
}

async function readBody(response: Response): Promise<Body> {
  try {
    const body: unknown = await response.json();
    return typeof body === "object" && body !== null ? body : {};
  } catch {
    return {};
  }
}

/**
 * Returns the page's translated message for a known error.
 * Returns undefined if the server's message should be shown.
 */
export function translateError(status: number, head: string, path: string): string | undefined {
  const { errors } = words();
  if (status === 401 && /invalid (PVE ticket|csrf token)|^no ticket/i.test(head)) return errors.expired;
  if (OUTDATED_DIGEST.test(head)) return errors.edited;
  const known = translateRefusal(head);
  if (known !== undefined) return known;
  if (!UNREACHABLE_STATUSES.has(status)) return undefined;
  const node = /^\/nodes\/([^/]+)/.exec(path)?.[1];
  return node === undefined ? errors.silent : errors.silentNode(decodeURIComponent(node));
}

/** Replaces the refusals that name a command's option with sentences that name the page's control. */
function translateRefusal(head: string): string | undefined {
  const { errors } = words();
  const guests = /contains virtual guests, whose ids may exist in the cluster: ([^;]+);/.exec(head)?.[1];
  if (guests !== undefined) return errors.joinWithGuests(guests);
  const running = /VM ([\d, ]+) is running\. Shut it down before you join/.exec(head)?.[1];
  return running === undefined ? undefined : errors.joinWhileRunning(running);
}

/**
 * Returns the server's error message (or the HTTP reason phrase), followed by one line for each invalid
 * parameter.
 */
function fullMessage(response: Response, body: Body): string {
  const fields = Object.entries(body.errors ?? {}).map(([name, text]) => `${name}: ${text.trim()}`);
  return [mainMessage(response, body), ...fields].join("\n");
}

function mainMessage(response: Response, body: Body): string {
  const message = body.message?.trim();
  return message ? message : response.statusText || `HTTP ${response.status}`;
}
