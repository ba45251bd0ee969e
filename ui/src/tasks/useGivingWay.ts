/** Folds the drawer's notice or low log of a success, as soon as the user turns to something else. */

import { useLayoutEffect } from "react";
import type { TaskRow } from "../api/types";
import { useTaskFocus } from "./focus";
import { taskState } from "./model";

/** `result` is the one that the user sees. The cluster's list of tasks may learn it later. */
export function useGivingWay(result: Pick<TaskRow, "endtime" | "status"> | undefined): void {
  const { size, setSize } = useTaskFocus();
  const givesWay = size !== "full" && result !== undefined && taskState(result) === "ok";
  useLayoutEffect(() => {
    if (!givesWay) return;
    const fold = ({ target }: MouseEvent) => {
      if (target instanceof Element && target.closest(".kv-main, .kv-side, .kv-masthead, .kv-bottom"))
        setSize("closed");
    };
    window.addEventListener("click", fold, { capture: true });
    return () => window.removeEventListener("click", fold, { capture: true });
  }, [givesWay, setSize]);
}
