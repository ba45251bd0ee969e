/** Chooses the format of a new disk from the capabilities of its storage's kind. */

import { useStorages } from "../api/guest";
import { useStorageKinds } from "../api/storages";
import { defaultFormat } from "../storage/kinds";

/** `formatOn` returns qcow2, or "" for the storage's own format. It is reliable once `isKnown` is set. */
export function useDefaultFormat(node: string) {
  const storages = useStorages(node).data;
  const kinds = useStorageKinds();
  const kindOf = (storage: string) => {
    const type = storages?.find((row) => row.storage === storage)?.type;
    return kinds.data?.find((kind) => kind.type === type);
  };
  return {
    formatOn: (storage: string): string => defaultFormat(kindOf(storage)),
    /** Names the format with snapshots, if there is one. Otherwise a moved disk might keep its own. */
    snapshotFormatOn: (storage: string): string => kindOf(storage)?.capabilities.snapshots[0] ?? "",
    isKnown: !kinds.isPending,
  };
}
