/** Says in a table's cell what protects a guest. Protection → Summary has the details. */

import { useLastBackups } from "../api/backup";
import { useAllJobs } from "../api/replication";
import { useText } from "../i18n/text";
import { isOutOfSync } from "../replication/model";
import { useSyncJobs } from "../replication/sync";
import type { Guest } from "../tree/model";

interface Safeguard {
  name: string;
  isFailing?: boolean;
}

/** Returns a function that lists a guest's backup, replication job and HA, as far as it has them. */
export function useSafeguards(guests: readonly Guest[]): (guest: Guest) => Safeguard[] {
  const t = useText();
  const backups = new Map(useLastBackups().data?.map((row) => [row.vmid, row]));
  const replicated = new Set(
    useAllJobs().data?.flatMap(({ id, disable }) => (disable ? [] : [parseInt(id)])),
  );
  const syncJobs = useSyncJobs(guests);
  return ({ vmid, resource: { hastate } }) => {
    const { last, failed, overdue } = backups.get(vmid) ?? {};
    const syncJob = syncJobs.get(vmid);
    return [
      Boolean(last ?? failed) && { name: t.tab.backup, isFailing: Boolean(failed ?? overdue) },
      replicated.has(vmid) && {
        name: t.tab.replication,
        isFailing: syncJob !== undefined && isOutOfSync(syncJob),
      },
      hastate !== undefined && hastate !== "ignored" && { name: t.tab.ha, isFailing: hastate === "error" },
    ].filter((safeguard) => safeguard !== false);
  };
}

export function Safeguards({ list }: { list: readonly Safeguard[] }) {
  const t = useText();
  return (
    <span className="kv-safeguards">
      {list.map(({ name, isFailing }) => (
        <span key={name} className={isFailing ? "kv-bad" : undefined}>
          {isFailing ? t.lists.failing(name) : name}
        </span>
      ))}
    </span>
  );
}
