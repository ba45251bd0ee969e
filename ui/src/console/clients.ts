/** Loads the console clients, noVNC and xterm. They are large, so this waits until a console opens or the page is idle. */

import { NotLoaded } from "../shell/Boundary";
import { alsoLater } from "../shell/later";

export const loadDisplay = () => fetched(async () => (await import("@novnc/novnc")).default);

export const loadTerminal = () =>
  fetched(async () => {
    const [{ Terminal }, { FitAddon }, { opened, strictDocument }] = await Promise.all([
      import("@xterm/xterm"),
      import("@xterm/addon-fit"),
      import("./styles"),
      import("@xterm/xterm/css/xterm.css"),
    ]);
    return { Terminal, FitAddon, opened, strictDocument };
  });

alsoLater(loadDisplay);
alsoLater(loadTerminal);

async function fetched<T>(load: () => Promise<T>): Promise<T> {
  try {
    return await load();
  } catch {
    throw new NotLoaded();
  }
}
