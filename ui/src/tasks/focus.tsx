/** The task that the drawer shows. Code that starts a task passes its UPID to `follow`. */

import { createContext, useContext, useMemo, useState, type ReactNode } from "react";

interface TaskFocus {
  upid: string | undefined;
  open: boolean;
  /** Whether an action has opened the drawer, and not the user. Such a drawer is low, and folds by itself. */
  isBrief: boolean;
  /** Shows the log of a task that the user has just started. */
  follow: (upid: string) => void;
  /** Shows the log of a task that the user has chosen from a list. */
  show: (upid: string) => void;
  /** Closes the log and shows the task list again. */
  closeLog: () => void;
  setOpen: (open: boolean) => void;
}

const Focus = createContext<TaskFocus | null>(null);

export function TaskFocusProvider({ children }: { children: ReactNode }) {
  const [upid, setUpid] = useState<string>();
  const [size, setSize] = useState<"closed" | "brief" | "full">("closed");
  const focus = useMemo<TaskFocus>(
    () => ({
      upid,
      open: size !== "closed",
      isBrief: size === "brief",
      follow: (next) => {
        setUpid(next);
        setSize((before) => (before === "full" ? before : "brief"));
      },
      show: (next) => {
        setUpid(next);
        setSize("full");
      },
      closeLog: () => setUpid(undefined),
      setOpen: (open) => setSize(open ? "full" : "closed"),
    }),
    [upid, size],
  );
  return <Focus value={focus}>{children}</Focus>;
}

export function useTaskFocus(): TaskFocus {
  const focus = useContext(Focus);
  if (!focus) throw new Error("no TaskFocusProvider stands above this component");
  return focus;
}
