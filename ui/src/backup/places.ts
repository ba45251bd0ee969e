/** Finds the storages that may hold a guest's backups. Backups stay behind when the guest moves to another node. */

import type { Place } from "../api/backup";
import type { Node } from "../tree/model";

export interface Places {
  /** The storages to query: first those of the guest's node, then the local storages of the other nodes. */
  asked: Place[];
  /** The storages that can't be queried, because they are unavailable or their node is offline. */
  silent: Place[];
}

export function backupPlaces(node: string, storages: readonly string[], nodes: readonly Node[]): Places {
  const own = storages.map((storage) => ({ node, storage }));
  const others = nodes
    .filter(({ name }) => name !== node)
    .flatMap((each) => each.storages.map((storage) => ({ ...storage, answers: storage.available && each.state === "online" })))
    .filter(({ resource }) => !resource.shared && resource.content?.split(",").includes("backup"));
  const places = (answers: boolean) =>
    others.filter((each) => each.answers === answers).map(({ node, name }) => ({ node, storage: name }));
  return { asked: [...own, ...places(true)], silent: places(false) };
}
