/** The hook through which all views get the list of problems. */

import { useMemo } from "react";
import { useProblemRows } from "../api/problems";
import { readHa } from "../ha/model";
import { useHaIfUsed } from "../ha/status";
import { useText } from "../i18n/text";
import type { Cluster } from "../tree/model";
import { causesOf } from "./causes";
import { allProblems } from "./model";

/** Returns the problems by their causes. `isKnown` is false while the server's list is missing or outdated. */
export function useProblems(cluster: Cluster) {
  const t = useText();
  const { data, error, isPending } = useProblemRows();
  const { rows } = useHaIfUsed(cluster);
  const causes = useMemo(
    () => causesOf(allProblems(data ?? [], rows && readHa(rows, cluster.nodes), cluster, t)),
    [data, rows, cluster, t],
  );
  return { causes, isKnown: Boolean(data) && !error, isPending, error };
}
