/**
 * Keeps the user logged in. The ticket is in a cookie, and the CSRF token is only in memory.
 * A ticket is valid for two hours.
 * The page renews the ticket and the token when it loads, every 15 minutes, and when a sleeping tab wakes up.
 */

import { useSyncExternalStore } from "react";
import { words } from "../i18n/current";
import { ApiError, call, setCsrfToken, whenUnauthorized } from "./client";
import type { KeyOptions } from "./securityKeys";
import type { Ticket } from "./types";

export interface Credentials {
  username: string;
  realm: string;
  password: string;
}

export type Session =
  { state: "checking" } | { state: "out"; reason?: string } | { state: "in"; user: string };

const COOKIE = "PVEAuthCookie";
const RENEW_MS = 15 * 60 * 1000;
/** The pause before a refused renewal is retried, while the node's signing keys are changing. */
const RETRY_MS = 1000;
/** How long a refused ticket is tolerated after the node begins to join or leave a cluster. */
const KEY_CHANGE_GRACE_MS = 180_000;

let session: Session = { state: "checking" };
let renewedAt = 0;
let graceUntil = 0;
/**
 * Counts the logouts. A renewal drops its answer if this number has changed, so that it can't undo a logout.
 */
let logoutCount = 0;
/** The request that ends the user's sessions and brings a new ticket, while it is under way. */
let replacing: Promise<unknown> | undefined;
let retryTimer: ReturnType<typeof setTimeout> | undefined;
const listeners = new Set<() => void>();

/** Returns the session, for components. */
export function useSession(): Session {
  return useSyncExternalStore(subscribe, () => session);
}

/** The second factors that the server accepts after a correct password. */
export interface Challenge {
  user: string;
  ticket: string;
  totp: boolean;
  /** Whether the user has recovery keys; "low" if only a few are left. */
  recovery: boolean | "low";
  /** The options for the user's security keys. */
  webauthn?: KeyOptions | undefined;
  /** The otpauth URI of a new generator, if the realm demands a second factor and the user has none. */
  setup?: string | undefined;
}

export type FactorType = "webauthn" | "totp" | "recovery";

/** Returns the second factors that the user can use, the most convenient one first. */
export function usableFactors(challenge: Challenge): FactorType[] {
  const factors: FactorType[] = [];
  if (challenge.webauthn) factors.push("webauthn");
  if (challenge.totp) factors.push("totp");
  if (challenge.recovery !== false) factors.push("recovery");
  return factors;
}

/** Logs in, or returns the challenge for the second factor. Throws ApiError with the server's message. */
export async function logIn({ username, realm, password }: Credentials): Promise<Challenge | undefined> {
  const user = qualifiedUser(username, realm);
  return acceptLogin(await call("POST", "/access/ticket", { username: user, password }));
}

/**
 * Starts the session from the server's answer to a login.
 * If a second factor is needed, returns its challenge instead.
 */
export function acceptLogin(answer: Ticket): Challenge | undefined {
  if (answer.NeedTFA) return parseChallenge(answer.username, answer.ticket);
  beginSession(answer);
  return undefined;
}

/**
 * Returns `name@realm` for a typed user name, without surrounding spaces.
 * A realm in the typed name overrides `realm`.
 */
export function qualifiedUser(input: string, realm: string): string {
  const name = input.trim();
  return /^[^@]+@[^@.]+$/.test(name) ? name : `${name}@${realm}`;
}

/** Logs in with the second factor. Throws ApiError with the server's message. */
export async function answerChallenge(
  challenge: Challenge,
  factor: FactorType,
  value: string,
): Promise<void> {
  beginSession(
    await call("POST", "/access/ticket", {
      username: challenge.user,
      "tfa-challenge": challenge.ticket,
      password: `${factor}:${value.replace(/\s/g, "")}`,
    }),
  );
}

/**
 * Reads the allowed second factors from a challenge ticket, `PVE:!tfa!{"totp":true,…}:TIME::SIGNATURE`, whose
 * JSON is percent-encoded. If the ticket can't be parsed, one-time passwords and recovery keys are offered.
 */
export function parseChallenge(user: string, ticket: string): Challenge {
  const encoded = /^PVE:!tfa!([^:]*)/.exec(ticket)?.[1] ?? "";
  try {
    const { totp, recovery, webauthn, setup } = JSON.parse(decodeURIComponent(encoded)) as Record<
      string,
      unknown
    >;
    const hasRecovery = recovery === "low" ? "low" : Boolean(recovery) && recovery !== "unavailable";
    return {
      user,
      ticket,
      totp: Boolean(totp),
      recovery: hasRecovery,
      webauthn: webauthn as KeyOptions | undefined,
      setup: typeof setup === "string" ? setup : undefined,
    };
  } catch {
    return { user, ticket, totp: true, recovery: true };
  }
}

/** Ends the session in all windows. The login form shows `reason`. */
export function logOut(reason?: string): void {
  otherWindows?.postMessage({ kind: "out", reason });
  endSession(reason);
}

/**
 * A message to the browser's other windows.
 * They share the cookie, so a login or logout applies to all of them.
 */
type WindowMessage =
  { kind: "in"; answer: Ticket } | { kind: "out"; reason?: string } | { kind: "patient"; until: number };

const otherWindows =
  typeof BroadcastChannel === "undefined" ? undefined : new BroadcastChannel("kvorum session");

function onWindowMessage({ data: message }: MessageEvent<WindowMessage>): void {
  if (message.kind === "in") storeTicket(message.answer);
  else if (message.kind === "out") endSession(message.reason);
  else graceUntil = message.until;
}

function beginSession(answer: Ticket): void {
  storeTicket(answer);
  otherWindows?.postMessage({ kind: "in", answer });
}

function endSession(reason?: string): void {
  logoutCount += 1;
  document.cookie = `${COOKIE}=; path=/; max-age=0; SameSite=Strict; Secure`;
  setCsrfToken("");
  setSession({ state: "out", reason });
}

/**
 * Keeps the session alive while the node joins or leaves a cluster. Call this before sending that request.
 *
 * The node's signing keys change, so it may refuse the ticket for a while. For `KEY_CHANGE_GRACE_MS`, a
 * refusal does not log the user out. Instead, the page resends the ticket until the node accepts it.
 */
export function expectNewKeys(): void {
  graceUntil = Date.now() + KEY_CHANGE_GRACE_MS;
  otherWindows?.postMessage({ kind: "patient", until: graceUntil });
}

export type LoginChange = (keep: { "kvorum-keep-session": 1 }) => Promise<Ticket | null | undefined>;

/** How long requests with the replaced ticket may still be refused. */
const REPLACED_GRACE_MS = 10_000;

/** Sends a change that ends all of the user's sessions, and goes on with the ticket from its answer. */
export async function keepSession(send: LoginChange): Promise<void> {
  const tolerateRefusals = () => {
    graceUntil = Math.max(graceUntil, Date.now() + REPLACED_GRACE_MS);
    otherWindows?.postMessage({ kind: "patient", until: graceUntil });
  };
  tolerateRefusals();
  const change = send({ "kvorum-keep-session": 1 }).then((answer) => {
    tolerateRefusals();
    if (answer && session.state === "in") beginSession(answer);
  });
  replacing = change.catch(() => undefined).finally(() => (replacing = undefined));
  await change;
}

/** Resumes the session from the cookie, if there is one, and starts the periodic renewal. Call this once. */
export async function resumeSession(): Promise<void> {
  whenUnauthorized((reason) => {
    if (session.state !== "in") return;
    if (replacing || Date.now() < graceUntil) scheduleRenewal();
    else logOut(reason);
  });
  otherWindows?.addEventListener("message", onWindowMessage);
  setInterval(() => void renewSession(), RENEW_MS);
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden && Date.now() - renewedAt > RENEW_MS) void renewSession();
  });
  await renewSession();
}

/**
 * Exchanges the ticket for a new one, and ends the session if the server refuses.
 *
 * Only one window sends the request, and it shares the result with the others.
 * Each refusal counts as a failed login and delays the next login, so the windows must not all try.
 */
export async function renewSession(): Promise<void> {
  const [requestedAt, oldLogoutCount] = [Date.now(), logoutCount];
  const isSettled = () =>
    logoutCount !== oldLogoutCount || (session.state === "in" && renewedAt > requestedAt);
  await replacing;
  await withTicketLock(async () => (isSettled() ? undefined : renew()));
}

/** How long a window waits for another window's renewal before it renews the ticket itself. */
const LOCK_TIMEOUT_MS = 5_000;

async function withTicketLock(action: () => Promise<void>): Promise<void> {
  if (!("locks" in navigator)) return action();
  try {
    await navigator.locks.request("kvorum ticket", { signal: AbortSignal.timeout(LOCK_TIMEOUT_MS) }, action);
  } catch {
    await action();
  }
}

async function renew(): Promise<void> {
  const ticket = ticketInCookie(document.cookie);
  if (ticket === undefined) {
    if (session.state !== "out") setSession({ state: "out" });
    return;
  }
  const oldLogoutCount = logoutCount;
  try {
    const answer = await call("POST", "/access/ticket", {
      username: userOf(ticket),
      password: ticket,
    });
    if (logoutCount !== oldLogoutCount) return;
    if (answer.NeedTFA) logOut(words().errors.expired);
    else beginSession(answer);
  } catch (error) {
    // If the server did not answer, the ticket may still be valid.
    // The session then continues until the next renewal.
    const refused = error instanceof ApiError && error.status === 401;
    if (session.state === "in" && Date.now() < graceUntil) scheduleRenewal();
    else if (refused) logOut(session.state === "in" ? words().errors.expired : undefined);
    else if (session.state === "checking") setSession({ state: "out", reason: (error as Error).message });
  }
}

function scheduleRenewal(): void {
  retryTimer ??= setTimeout(() => {
    retryTimer = undefined;
    void renewSession();
  }, RETRY_MS);
}

function storeTicket(answer: Ticket): void {
  if (session.state === "in" && session.user !== answer.username) {
    // A different user has logged in from another window, and this page still shows the previous user's data.
    location.reload();
    return;
  }
  document.cookie = `${COOKIE}=${encodeURIComponent(answer.ticket)}; path=/; SameSite=Strict; Secure`;
  setCsrfToken(answer.CSRFPreventionToken);
  renewedAt = Date.now();
  if (session.state !== "in") setSession({ state: "in", user: answer.username });
}

/** Returns the ticket in the text of a cookie header, or undefined. */
export function ticketInCookie(cookies: string): string | undefined {
  for (const part of cookies.split(";")) {
    const [name, value] = part.trim().split("=", 2);
    if (name !== COOKIE || !value) continue;
    try {
      return decodeURIComponent(part.trim().slice(COOKIE.length + 1));
    } catch {
      return undefined;
    }
  }
  return undefined;
}

/**
 * Returns the user named in the cookie's ticket, which all windows share. Returns "" if there is no ticket.
 */
export function userInCookie(): string {
  return userOf(ticketInCookie(document.cookie) ?? "");
}

/** Returns the user of a ticket `PVE:user@realm:TIME::SIGNATURE`. */
export function userOf(ticket: string): string {
  return ticket.split(":")[1] ?? "";
}

function setSession(next: Session): void {
  session = next;
  for (const listener of listeners) listener();
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}
