/** Sends one request to the API, and converts its answer or its error. */

import { loadErrorTexts } from "../errors/sentences";
import { currentLanguage, words } from "../i18n/current";
import type { Answer, AnswerBody, Known, Verb } from "./answers";
import { noteAnswer, type Warned } from "./warnings";

/** The stable code of an error, with its names and numbers. docs/api/errors.md lists the codes. */
export interface Cause {
  code: string;
  values: Readonly<Record<string, string | number>>;
}

/** An error as the page shows it. Every `Error` is one. */
export interface Explained {
  /** The text for the user. */
  message: string;
  /** The cause that selects the error's button and link. */
  coded?: Cause | undefined;
  /** The node to which the request went, if its path names one. */
  node?: string | undefined;
  /** The server's own words, if `message` replaces them. */
  details?: string | undefined;
  /** Whether `message` is the server's English, because the page has no sentence for it. */
  isOriginal?: boolean | undefined;
}

interface Refusal extends Explained {
  /** The errors of individual parameters. */
  fields?: Readonly<Record<string, string>>;
  /** The page's names for those parameters. */
  labels?: Readonly<Record<string, string>>;
}

/** A refused or failed request. `status` is 0 if there was no answer. */
export class ApiError extends Error implements Explained {
  readonly fields: Readonly<Record<string, string>>;
  readonly labels: Readonly<Record<string, string>>;
  /** The error message without the errors of individual parameters. Those are in `fields`. */
  readonly head: string;
  readonly coded: Cause | undefined;
  readonly node: string | undefined;
  readonly details: string | undefined;
  readonly isOriginal: boolean | undefined;

  constructor(
    readonly status: number,
    { message, fields = {}, labels = {}, coded, node, details, isOriginal }: Refusal,
  ) {
    super(withFields(message, fields, labels));
    this.name = "ApiError";
    this.fields = fields;
    this.labels = labels;
    this.head = message;
    this.coded = coded;
    this.node = node;
    this.details = details;
    this.isOriginal = isOriginal;
  }
}

/** Returns a message, followed by one line for each invalid parameter. */
export const withFields = (
  message: string,
  fields: Readonly<Record<string, string>>,
  labels: Readonly<Record<string, string>> = {},
): string =>
  [message, ...Object.entries(fields).map(([name, text]) => `${labels[name] ?? name}: ${text.trim()}`)].join(
    "\n",
  );

/**
 * Returns one error for several objects that have failed, with a line for each. If all have the same cause,
 * the error gets that cause's button.
 */
export function joinErrors(failed: readonly (readonly [name: string, error: Explained])[]): ApiError {
  const lines = (part: "message" | "details") =>
    failed
      .flatMap(([name, error]) => (error[part] === undefined ? [] : `${name}: ${error[part]}`))
      .join("\n");
  const shared = <Part extends "coded" | "node">(part: Part) =>
    new Set(failed.map(([, error]) => JSON.stringify(error[part]))).size === 1
      ? failed[0]?.[1][part]
      : undefined;
  return new ApiError(500, {
    message: lines("message"),
    details: lines("details") || undefined,
    coded: shared("coded"),
    node: shared("node"),
  });
}

/** Returns whether a save was refused because somebody else had changed the same file. */
export const isEdited = (error: unknown): boolean =>
  error instanceof ApiError && error.coded?.code === "edited";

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
 * Returns its data, or its error as `failure`.
 */
export async function parseAnswer(
  status: number,
  reason: string,
  text: string,
  path: string,
): Promise<{ data?: unknown; failure?: ApiError }> {
  let body: Body = {};
  try {
    body = (JSON.parse(text) as Body | null) ?? {};
  } catch {
    // The body is not JSON. It may be a proxy's error page, which has no message for the user.
  }
  if (status < 200 || status >= 300) return { failure: await errorOf(status, reason, body, path) };
  await noteAnswer(body);
  return { data: body.data };
}

async function exchange(verb: Verb, path: string, parameters: Parameters): Promise<Body> {
  const response = await send(verb, path, encode(parameters));
  const body = await readBody(response);
  if (!response.ok) return throwApiError(response, path, body);
  if (verb !== "GET") await noteAnswer(body, verb === "PUT" ? path : undefined);
  return body;
}

async function throwApiError(response: Response, path: string, body: Body): Promise<never> {
  const error = await errorOf(response.status, response.statusText, body, path);
  if (response.status === 401 && !SENDS_PASSWORD.test(path)) onUnauthorized(error.message);
  throw error;
}

async function send(verb: Verb, path: string, form: URLSearchParams, format = "json"): Promise<Response> {
  // Only GET puts its parameters into the URL. A DELETE may carry a password, and URLs end up in logs.
  const isGet = verb === "GET";
  const queryString = isGet && form.size > 0 ? `?${form.toString()}` : "";
  const request: RequestInit = {
    method: verb,
    credentials: "same-origin",
    cache: "no-store",
    headers: isGet ? {} : csrfHeaders(),
    signal: AbortSignal.timeout(isGet ? DEADLINE_MS.read : DEADLINE_MS.write),
  };
  if (!isGet) request.body = form;
  try {
    return await fetch(`/api2/${format}${path}${queryString}`, request);
  } catch {
    // The browser's own message, "Failed to fetch", adds nothing.
    throw new ApiError(0, { message: words().errors.silent });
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
export interface Body extends Warned {
  data?: unknown;
  message?: string;
  errors?: Record<string, string>;
  cause?: Cause;
  causes?: Record<string, Cause>;
}

async function readBody(response: Response): Promise<Body> {
  try {
    const body: unknown = await response.json();
    return typeof body === "object" && body !== null ? body : {};
  } catch (error) {
    // A success whose body breaks off, or misses the deadline, has no data that a caller could use.
    if (response.ok && !(error instanceof SyntaxError))
      throw new ApiError(0, { message: words().errors.silent });
    return {};
  }
}

/** Converts an answer to an error, with the page's sentences in place of all texts whose code it knows. */
async function errorOf(status: number, reason: string, body: Body, path: string): Promise<ApiError> {
  const said = [body.message?.trim(), reason].find(Boolean) ?? `HTTP ${status}`;
  const { errors = {}, causes = {}, cause } = body;
  const [texts, language] = [cause && (await loadErrorTexts()), currentLanguage()];
  const segment = /^(?:\/kvorum)?\/nodes\/([^/]+)/.exec(path)?.[1];
  const node = segment === undefined ? undefined : decodeURIComponent(segment);
  const message =
    (cause && texts?.sentenceFor(cause, language)) ??
    (UNREACHABLE_STATUSES.has(status) ? silence(node) : said);
  const fields: Record<string, string> = {};
  const labels: Record<string, string> = {};
  for (const [name, text] of Object.entries(errors)) {
    const own = texts?.parameterError(name, text, causes[name], language);
    [labels[name], fields[name]] = [own?.label ?? name, own?.text ?? text];
  }
  const original = withFields(said, errors);
  const details = original === withFields(message, fields) ? undefined : original;
  return new ApiError(status, {
    message,
    fields,
    labels,
    coded: Object.values(causes)[0] ?? cause,
    node,
    details,
    isOriginal: message === said,
  });
}

function silence(node: string | undefined): string {
  return node === undefined ? words().errors.silent : words().errors.silentNode(node);
}
