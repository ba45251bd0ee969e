/** The task that the drawer is about. Code that starts a task passes its UPID to `follow`. */

import { createContext, useContext, useMemo, useState, type ReactNode } from "react";

/** What the drawer shows: only its bar, a notice in its bar, a low log that folds by itself, or everything. */
type Size = "closed" | "notice" | "brief" | "full";

interface TaskFocus {
  upid: string | undefined;
  size: Size;
  /** The tasks that the user has started, and that are not known to have ended. */
  followed: readonly string[];
  /** Shows a notice about a task that the user has just started. If the task fails, its log opens. */
  follow: (upid: string) => void;
  /** Takes note that a followed task has ended. */
  ended: (upid: string, hasFailed: boolean) => void;
  /** Shows the log of a task: one that the user has chosen from a list, or one whose log is its result. */
  show: (upid: string) => void;
  /** Closes the log and shows the task list again. */
  closeLog: () => void;
  setSize: (size: Size) => void;
}

const Focus = createContext<TaskFocus | null>(null);

export function TaskFocusProvider({ children }: { children: ReactNode }) {
  const [upid, setUpid] = useState<string>();
  const [size, setSize] = useState<Size>("closed");
  const [followed, setFollowed] = useState<readonly string[]>([]);
  const focus = useMemo<TaskFocus>(() => {
    const turnTo = (next: string, nextSize: Size) => {
      setUpid(next);
      setSize((before) => (before === "full" ? before : nextSize));
    };
    return {
      upid,
      size,
      followed,
      follow: (next) => {
        turnTo(next, "notice");
        setFollowed((before) => [...before, next]);
      },
      ended: (task, hasFailed) => {
        if (!followed.includes(task)) return;
        setFollowed((before) => before.filter((other) => other !== task));
        if (hasFailed) turnTo(task, "brief");
      },
      show: (next) => turnTo(next, "full"),
      closeLog: () => setUpid(undefined),
      setSize,
    };
  }, [upid, size, followed]);
  return <Focus value={focus}>{children}</Focus>;
}

export function useTaskFocus(): TaskFocus {
  const focus = useContext(Focus);
  if (!focus) throw new Error("no TaskFocusProvider stands above this component");
  return focus;
}
