/** Lets the costly parts of a view wait until its main part is on the screen. */

import { useEffect, useState } from "react";

/** A slow answer must not hold the rest back, and a hidden window paints nothing. */
const LONGEST_WAIT_MS = 500;

/** Becomes true after the first paint at which `isReady` was true, and stays true. */
export function useAfterPaint(isReady: boolean): boolean {
  const [isPainted, setPainted] = useState(false);
  useEffect(() => {
    const finishIn = (ms: number) => setTimeout(() => setPainted(true), ms);
    const timers = [finishIn(LONGEST_WAIT_MS)];
    const frame = isReady ? requestAnimationFrame(() => timers.push(finishIn(1))) : 0;
    return () => {
      cancelAnimationFrame(frame);
      timers.forEach(clearTimeout);
    };
  }, [isReady]);
  return isPainted;
}
