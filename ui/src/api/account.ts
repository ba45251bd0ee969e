/** The requests for the user's own account. */

import type { Answer, Known } from "./answers";
import { call, type Parameters, type Verb } from "./client";
import { useLive } from "./live";
import { userPath } from "./paths";
import { outdate } from "./query";
import { createKey, type NewKeyOptions } from "./securityKeys";
import { keepSession, type LoginChange } from "./session";
import { on } from "./topics";

const QUERY_KEY = "account";

export const useFactors = (user: string) =>
  useLive([QUERY_KEY, "tfa", user], userPath("tfa", user), [on.time]);
export const useTokens = (user: string) =>
  useLive([QUERY_KEY, "token", user], `${userPath("users", user)}/token`, [on.file("user.cfg")]);

/** Returns whether the user must confirm a change with their password. Everyone except root@pam must. */
export const mustConfirm = (user: string): boolean => user !== "root@pam";

export interface NewToken {
  tokenid: string;
  comment: string | undefined;
  privsep: boolean;
}

/** Adds an API token. Its secret is returned only once. */
export async function addToken(user: string, token: NewToken): Promise<{ name: string; secret: string }> {
  const path = `${userPath("users", user)}/token/${encodeURIComponent(token.tokenid)}` as const;
  const answer = await change("POST", path, {
    comment: token.comment,
    privsep: token.privsep ? undefined : 0,
  });
  return { name: answer["full-tokenid"], secret: answer.value };
}

export async function removeToken(user: string, tokenid: string): Promise<void> {
  await change("DELETE", `${userPath("users", user)}/token/${encodeURIComponent(tokenid)}`);
}

/** Adds an authenticator app. `value` is the one-time password that the app currently shows. */
export async function addGenerator(
  user: string,
  generator: { uri: string; value: string; description: string },
  password: string | undefined,
): Promise<void> {
  const { uri: totp, value, description } = generator;
  await addFactor(user, { type: "totp", totp, value, description, password });
}

/** Registers a security key or passkey. The browser prompts the user for it. */
export async function addSecurityKey(
  user: string,
  description: string,
  password: string | undefined,
): Promise<void> {
  const path = userPath("tfa", user);
  const registration = await call("POST", path, { type: "webauthn", password });
  const options = JSON.parse(registration.challenge ?? "") as NewKeyOptions;
  const value = await createKey(options);
  const { challenge } = options.publicKey;
  await addFactor(user, { type: "webauthn", description, challenge, value, password });
}

const addFactor = (user: string, factor: Parameters) =>
  changeLogin(
    async (keep) => (await call("POST", userPath("tfa", user), { ...factor, ...keep }))["kvorum-ticket"],
  );

/** Creates recovery keys. They are returned only once. */
export async function makeRecoveryKeys(user: string, password: string | undefined): Promise<string[]> {
  const answer = await change("POST", userPath("tfa", user), {
    type: "recovery",
    password,
  });
  return answer.recovery ?? [];
}

export async function removeFactor(user: string, id: string, password: string | undefined): Promise<void> {
  const path = `${userPath("tfa", user)}/${encodeURIComponent(id)}` as const;
  await changeLogin((keep) => call("DELETE", path, { password, ...keep }));
}

/** Sets a new password for a user in the realm pve. */
export async function changePassword(user: string, password: string, oldPassword: string): Promise<void> {
  const values = { userid: user, password, "confirmation-password": oldPassword };
  await changeLogin((keep) => call("PUT", "/access/password", { ...values, ...keep }));
}

async function changeLogin(send: LoginChange): Promise<void> {
  await keepSession(send);
  void outdate({ queryKey: [QUERY_KEY] });
}

async function change<V extends Verb, Path extends string>(
  verb: V,
  path: Known<Path, V>,
  parameters: Record<string, string | number | undefined> = {},
): Promise<Answer<Path, V>> {
  const answer = call<V, Path>(verb, path, parameters);
  await answer;
  void outdate({ queryKey: [QUERY_KEY] });
  return answer;
}
