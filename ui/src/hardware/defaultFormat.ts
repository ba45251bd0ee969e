/** Chooses the format of a new disk from the capabilities of its storage's kind. */

import { useStorages } from "../api/guest";
import { useStorageKinds } from "../api/storages";
import { defaultFormat } from "../storage/kinds";

/** `formatOn` returns qcow2, or "" for the storage's own format. It is reliable once `isKnown` is set. */
export function useDefaultFormat(node: string) {
  const storages = useStorages(node).data;
  const kinds = useStorageKinds();
  const formatOn = (storage: string): string => {
    const type = storages?.find((row) => row.storage === storage)?.type;
    return defaultFormat(kinds.data?.find((kind) => kind.type === type));
  };
  return { formatOn, isKnown: !kinds.isPending };
}
