/** Prevents two administrators from overwriting each other's settings unnoticed. */

import { useEffect, useRef } from "react";
import type { Answer, Known } from "./answers";
import { call, isEdited } from "./client";

/** `Path` if its answer has the field `digest`. */
type WithDigest<Path extends string> = "digest" extends keyof Answer<Path> ? Known<Path> : never;

type Save = (digest: string | undefined) => Promise<unknown>;

/**
 * Keeps a dialog from overwriting somebody else's change. Returns a wrapper through which the dialog saves.
 *
 * The hook reads the digest of the settings at `path` when the dialog opens, and passes it to the save.
 * If the settings have changed since then, the server refuses the save and the user sees an error.
 * The hook then reads the new digest, so a second save overwrites the other change.
 * A caller that already has the digest passes it as `initialDigest`.
 */
export function useDigest<Path extends string>(
  path: WithDigest<Path> | undefined,
  initialDigest?: string,
): (save: Save) => Promise<void> {
  const digest = useRef<Promise<string | undefined>>(undefined);
  useEffect(() => {
    digest.current = initialDigest === undefined ? readDigest<Path>(path) : Promise.resolve(initialDigest);
  }, [path, initialDigest]);
  return async (save) => {
    try {
      await save(await digest.current);
    } catch (error) {
      if (isEdited(error)) digest.current = readDigest<Path>(path);
      throw error;
    }
  };
}

async function readDigest<Path extends string>(
  path: WithDigest<Path> | undefined,
): Promise<string | undefined> {
  if (path === undefined) return undefined;
  try {
    const answer: Promise<unknown> = call<"GET", Path>("GET", path);
    return ((await answer) as { digest?: string }).digest;
  } catch {
    return undefined; // the save itself reports the error
  }
}
