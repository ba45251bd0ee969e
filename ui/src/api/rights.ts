/** The user's rights, from `GET /access/permissions`. Requested once, and again when user.cfg changes. */

import type { Answer } from "./answers";
import { useLive } from "./live";
import { on } from "./topics";

/** The privileges by path. 1 means that the privilege also holds for everything below the path. */
export type Granted = Answer<"/access/permissions">;

/**
 * A function that returns whether the user has at least one of the privileges on a path.
 * A path that ends with `/*` stands for that path or any path below it.
 */
export type May = (path: string, ...privileges: string[]) => boolean;

/**
 * Returns a function that checks privileges against `granted`.
 * A path that is not listed inherits from its nearest parent with inheritable privileges.
 * If `granted` is unknown, the function allows everything and leaves the check to the server.
 */
export function privilegeChecker(granted: Granted | null | undefined): May {
  if (!granted) return () => true;
  return (path, ...privileges) => {
    if (path.endsWith("/*"))
      return privileges.some((privilege) => isGrantedWithin(granted, path.slice(0, -2) || "/", privilege));
    const onPath = granted[path];
    if (onPath) return privileges.some((privilege) => privilege in onPath);
    for (let ancestor = parentPath(path); ancestor !== undefined; ancestor = parentPath(ancestor)) {
      const onAncestor = granted[ancestor];
      if (onAncestor && Object.values(onAncestor).includes(1))
        return privileges.some((privilege) => onAncestor[privilege] === 1);
    }
    return false;
  };
}

/** Returns whether a privilege is granted on a path or anywhere below it. */
export function isGrantedWithin(
  granted: Granted | null | undefined,
  path: string,
  privilege: string,
): boolean {
  if (!granted || privilegeChecker(granted)(path, privilege)) return true;
  return Object.entries(granted).some(
    ([otherPath, privileges]) =>
      otherPath.startsWith(path === "/" ? path : `${path}/`) && privilege in privileges,
  );
}

/** Returns the user's privileges, or null if the server does not provide them. */
export const useGranted = () =>
  useLive(["rights"], "/access/permissions", [on.file("user.cfg")], { missing: null });

export function useRights(): May {
  return privilegeChecker(useGranted().data);
}

function parentPath(path: string): string | undefined {
  if (path === "/") return undefined;
  return path.slice(0, path.lastIndexOf("/")) || "/";
}
