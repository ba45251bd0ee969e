/** The hook through which all views get the list of problems. */

import { useMemo } from "react";
import { useProblemRows } from "../api/problems";
import { readHa } from "../ha/model";
import { useHaIfUsed } from "../ha/status";
import { useText } from "../i18n/text";
import type { Cluster } from "../tree/model";
import { allProblems } from "./model";

/** Returns the problems. `isKnown` is false while the server's list is missing or outdated. */
export function useProblems(cluster: Cluster) {
  const t = useText();
  const { data, error, isPending } = useProblemRows();
  const { rows } = useHaIfUsed(cluster);
  const problems = useMemo(
    () => allProblems(data ?? [], rows && readHa(rows, cluster.nodes), cluster, t),
    [data, rows, cluster, t],
  );
  return { problems, isKnown: Boolean(data) && !error, isPending, error };
}
