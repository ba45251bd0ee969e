/**
 * Loads the console clients, noVNC and xterm.
 * Both are large, so they load when a console opens or the page is idle.
 */

import { NotLoaded } from "../shell/Boundary";
import { alsoLater } from "../shell/later";

export const loadDisplay = () => loadOrThrow(async () => (await import("@novnc/novnc")).default);

export const loadTerminal = () =>
  loadOrThrow(async () => {
    const [{ Terminal }, { FitAddon }, { withStyleSubstitutes, strictDocument }] = await Promise.all([
      import("@xterm/xterm"),
      import("@xterm/addon-fit"),
      import("./styles"),
      import("@xterm/xterm/css/xterm.css"),
    ]);
    return { Terminal, FitAddon, withStyleSubstitutes, strictDocument };
  });

alsoLater(loadDisplay);
alsoLater(loadTerminal);

async function loadOrThrow<T>(load: () => Promise<T>): Promise<T> {
  try {
    return await load();
  } catch {
    throw new NotLoaded();
  }
}
