/** Asks the server what depends on an object that a dialog is about to remove or move. */

import type { Row } from "./answers";
import { call } from "./client";
import { useQuery } from "./query";
import { ONE_LOOK } from "./topics";

export type Consequence = Row<"/kvorum/dependents">;

export interface Subject {
  type:
    | "storage"
    | "volume"
    | "guest"
    | "disk"
    | "node"
    | "network"
    | "bridge"
    | "mapping"
    | "user"
    | "token"
    | "group"
    | "role"
    | "realm"
    | "pool"
    | "backup-job"
    | "snapshot-job"
    | "replication-job"
    | "ha-resource"
    | "acme-account"
    | "acme-plugin";
  id: string;
  /** The node of a volume or a bridge. */
  node?: string;
  purge?: 1;
  /** Where a disk moves, and in which format. */
  storage?: string;
  format?: string | undefined;
}

export const readDependents = (subject: Subject) => call("GET", "/kvorum/dependents", { ...subject });

/** No answer is kept, so that a dialog never shows the one of its last opening. */
export const useDependents = (subject: Subject | undefined, enabled: boolean) =>
  useQuery({
    queryKey: ["dependents", subject],
    changedBy: ONE_LOOK,
    queryFn: async () => (subject ? readDependents(subject) : []),
    enabled: enabled && subject !== undefined,
    gcTime: 0,
  });
