/** Finds the consoles of a guest in its configuration. Pure. */

/**
 * Returns the names of the guest's consoles, such as `display` and `serial0`.
 * The default console comes first.
 */
export function consolesOf(config: Readonly<Record<string, string | number>>): string[] {
  const serial = Object.keys(config)
    .filter((key) => /^serial\d$/.test(key) && config[key] === "socket")
    .sort();
  const vga = displayOf(config);
  if (vga === "none") return serial;
  if (vga.startsWith("serial")) return [...serial].sort((a, b) => Number(b === vga) - Number(a === vga));
  return ["display", ...serial];
}

/** Returns whether the display is also available over SPICE, for a viewer outside the browser. */
export function hasSpice(config: Readonly<Record<string, string | number>>): boolean {
  return displayOf(config).startsWith("qxl");
}

function displayOf(config: Readonly<Record<string, string | number>>): string {
  return (
    String(config.vga ?? "std")
      .replace(/^type=/, "")
      .split(",")[0] ?? ""
  );
}
