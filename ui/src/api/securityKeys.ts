/**
 * Registers and uses security keys and passkeys through the browser's WebAuthn API.
 * The server sends the options as JSON.
 */

import { words } from "../i18n/current";

export interface NewKeyOptions {
  publicKey: PublicKeyCredentialCreationOptionsJSON;
}

export interface KeyOptions {
  publicKey: PublicKeyCredentialRequestOptionsJSON;
}

/** Registers a key. Returns the new credential as JSON, for the server. */
export async function createKey({ publicKey }: NewKeyOptions): Promise<string> {
  return runWebAuthn(() =>
    navigator.credentials.create({ publicKey: PublicKeyCredential.parseCreationOptionsFromJSON(publicKey) }),
  );
}

/** Signs a login challenge with a registered key. Returns the signed response as JSON, for the server. */
export async function signChallenge({ publicKey }: KeyOptions): Promise<string> {
  return runWebAuthn(() =>
    navigator.credentials.get({ publicKey: PublicKeyCredential.parseRequestOptionsFromJSON(publicKey) }),
  );
}

/**
 * Runs a WebAuthn call and returns its result as JSON.
 * If it fails, throws an error with a message for the user.
 */
async function runWebAuthn(request: () => Promise<Credential | null>): Promise<string> {
  const t = words().keyErrors;
  if (
    typeof PublicKeyCredential === "undefined" ||
    !("parseCreationOptionsFromJSON" in PublicKeyCredential)
  ) {
    throw new Error(t.unsupported);
  }
  try {
    return JSON.stringify(await request());
  } catch (error) {
    const { name, message } = error as Error;
    if (name === "SecurityError") throw new Error(t.otherName(location.hostname));
    if (name === "InvalidStateError") throw new Error(t.known);
    throw new Error(name === "NotAllowedError" ? t.cancelled : message);
  }
}
