/** Prevents two administrators from overwriting each other's settings unnoticed. */

import { useEffect, useRef } from "react";
import { call, isEdited } from "./client";

type Save = (digest: string | undefined) => Promise<unknown>;

/**
 * Keeps a dialog from overwriting somebody else's change. Returns a wrapper through which the dialog saves.
 *
 * The hook reads the digest of the settings at `path` when the dialog opens, and passes it to the save.
 * If the settings have changed since then, the server refuses the save and the user sees an error.
 * The hook then reads the new digest, so a second save overwrites the other change.
 * A caller that already has the digest passes it as `initialDigest`.
 */
export function useDigest(path: string | undefined, initialDigest?: string): (save: Save) => Promise<void> {
  const digest = useRef<Promise<string | undefined>>(undefined);
  useEffect(() => {
    digest.current = initialDigest === undefined ? readDigest(path) : Promise.resolve(initialDigest);
  }, [path, initialDigest]);
  return async (save) => {
    try {
      await save(await digest.current);
    } catch (error) {
      if (isEdited(error)) digest.current = readDigest(path);
      throw error;
    }
  };
}

async function readDigest(path: string | undefined): Promise<string | undefined> {
  if (path === undefined) return undefined;
  try {
    return (await call<{ digest?: string }>("GET", path)).digest;
  } catch {
    return undefined; // the save itself reports the error
  }
}
