/** The addresses of consoles that fill a window of their own: `#/console/100/serial0` or `#/shell/n1`. */

export type ConsolePlace = { vmid: number; name?: string | undefined } | { node: string };

export function consolePlaceOf(hash: string): ConsolePlace | undefined {
  const [, vmid, name] = /^#\/console\/(\d+)(?:\/(\w+))?$/.exec(hash) ?? [];
  const [, node] = /^#\/shell\/([\w-]+)$/.exec(hash) ?? [];
  return vmid === undefined ? (node === undefined ? undefined : { node }) : { vmid: Number(vmid), name };
}

export function openOwnWindow(place: ConsolePlace): void {
  const path = "node" in place ? ["shell", place.node] : ["console", place.vmid, place.name];
  const hash = `#/${path.filter(Boolean).join("/")}`;
  // The name makes a second click bring up the same window.
  window.open(hash, `kvorum${hash}`, "popup,width=1060,height=860")?.focus();
}
