/**
 * Logs in through an OpenID Connect provider.
 * The browser visits the provider, and comes back with a code in the URL.
 */

import { words } from "../i18n/current";
import { call } from "./client";
import { acceptLogin, type Challenge } from "./session";

const STATE_KEY = "kvorum-openid-state";

export interface ProviderAnswer {
  code: string;
  state: string;
}

/** Sends the browser to the realm's provider. Throws ApiError with the server's message. */
export async function goToProvider(realm: string): Promise<void> {
  const url = await call("POST", "/access/openid/auth-url", { realm, "redirect-url": redirectUrl() });
  sessionStorage.setItem(STATE_KEY, new URL(url).searchParams.get("state") ?? "");
  location.assign(url);
}

let pendingLogin: Promise<Challenge | undefined> | undefined;

/**
 * Completes the login if the browser has just come back from the provider.
 * On any other page load, returns undefined.
 *
 * Only a login that began in this tab is accepted.
 * Without that check, a link could log the user in as somebody else.
 */
export function finishProviderLogin(): Promise<Challenge | undefined> | undefined {
  if (pendingLogin) return pendingLogin;
  const answer = parseProviderAnswer(location.search, sessionStorage.getItem(STATE_KEY));
  if (!answer) return undefined;
  sessionStorage.removeItem(STATE_KEY);
  history.replaceState(null, "", location.pathname + location.hash);
  pendingLogin = logInWith(answer).finally(() => (pendingLogin = undefined));
  return pendingLogin;
}

/**
 * Parses the provider's answer from a URL's query string. `savedState` is the `state` that this tab saved
 * when it began the login. Returns undefined if the query has a different `state`, or none.
 */
export function parseProviderAnswer(
  query: string,
  savedState: string | null,
): ProviderAnswer | { refusal: string } | undefined {
  const parameters = new URLSearchParams(query);
  const state = parameters.get("state");
  if (!state || state !== savedState) return undefined;
  const code = parameters.get("code");
  return code
    ? { code, state }
    : { refusal: parameters.get("error_description") ?? parameters.get("error") ?? "" };
}

async function logInWith(answer: ProviderAnswer | { refusal: string }): Promise<Challenge | undefined> {
  if ("refusal" in answer) throw new Error(words().login.refused(answer.refusal));
  const { code, state } = answer;
  return acceptLogin(
    await call("POST", "/access/openid/login", { code, state, "redirect-url": redirectUrl() }),
  );
}

function redirectUrl(): string {
  return `${location.origin}/`;
}
