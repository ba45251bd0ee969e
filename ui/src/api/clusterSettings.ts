/** The requests for the backups of the cluster's settings. Only root may make them. */

import { saveFile } from "../shell/saveFile";
import { ROOT } from "./access";
import { callAndRefresh } from "./live";
import { useSession } from "./session";

export function useIsRoot(): boolean {
  const session = useSession();
  return session.state === "in" && session.user === ROOT;
}

/** Lets the browser save the key file. */
export async function saveKeyFile(): Promise<void> {
  saveFile(new Blob([await callAndRefresh("POST", "/kvorum/cluster/settings/key")]), "cluster.key");
}

/** Ends the pause after the cluster's restore. Returns the task's UPID. */
export const releaseCluster = (forget: boolean): Promise<string> =>
  callAndRefresh("POST", "/kvorum/cluster/settings/release", { forget: forget ? 1 : 0 });
