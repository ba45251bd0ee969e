/** Logs in through an OpenID Connect provider. The browser visits the provider, and comes back with a code in the URL. */

import { words } from "../i18n/current";
import { call } from "./client";
import { enter, type Challenge } from "./session";
import type { Ticket } from "./types";

const STATE = "kvorum-openid-state";

export interface ProviderAnswer {
  code: string;
  state: string;
}

/** Sends the browser to the realm's provider. Throws ApiError with the server's message. */
export async function goToProvider(realm: string): Promise<void> {
  const url = await call<string>("POST", "/access/openid/auth-url", { realm, "redirect-url": here() });
  sessionStorage.setItem(STATE, new URL(url).searchParams.get("state") ?? "");
  location.assign(url);
}

let ending: Promise<Challenge | undefined> | undefined;

/**
 * Completes the login if the browser has just come back from the provider. On any other page load, returns undefined.
 *
 * Only a login that began in this tab is accepted. Without that check, a link could log the user in as somebody else.
 */
export function comeBack(): Promise<Challenge | undefined> | undefined {
  if (ending) return ending;
  const answer = answerIn(location.search, sessionStorage.getItem(STATE));
  if (!answer) return undefined;
  sessionStorage.removeItem(STATE);
  history.replaceState(null, "", location.pathname + location.hash);
  ending = logInWith(answer).finally(() => (ending = undefined));
  return ending;
}

/**
 * Parses the provider's answer from a URL's query string. `begun` is the `state` that this tab saved when it began the login.
 * Returns undefined if the query has a different `state`, or none.
 */
export function answerIn(query: string, begun: string | null): ProviderAnswer | { refusal: string } | undefined {
  const found = new URLSearchParams(query);
  const state = found.get("state");
  if (!state || state !== begun) return undefined;
  const code = found.get("code");
  return code ? { code, state } : { refusal: found.get("error_description") ?? found.get("error") ?? "" };
}

async function logInWith(answer: ProviderAnswer | { refusal: string }): Promise<Challenge | undefined> {
  if ("refusal" in answer) throw new Error(words().login.refused(answer.refusal));
  const { code, state } = answer;
  return enter(await call<Ticket>("POST", "/access/openid/login", { code, state, "redirect-url": here() }));
}

function here(): string {
  return `${location.origin}/`;
}
