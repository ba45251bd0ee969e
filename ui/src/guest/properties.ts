/** Parses and prints property strings such as `local:100/disk.qcow2,size=8G,ssd=1`. Pure. */

export type Properties = Readonly<Record<string, string>>;

/** Parses a property string. A part without `=` is stored under the key that `defaultKey` names. */
export function readProperties(text: string, defaultKey: string): Properties {
  const properties: Record<string, string> = {};
  for (const part of text.split(",")) {
    const equalsIndex = part.indexOf("=");
    if (equalsIndex > 0) properties[part.slice(0, equalsIndex)] = part.slice(equalsIndex + 1);
    else if (part !== "") properties[defaultKey] = part;
  }
  return properties;
}

/**
 * Builds a property string. It begins with the bare value of the property `defaultKey`.
 * Other properties are left out if empty.
 */
export function printProperties(
  properties: Readonly<Record<string, string | undefined>>,
  defaultKey: string,
): string {
  const rest = Object.entries(properties).filter(
    ([key, value]) => key !== defaultKey && value !== undefined && value !== "",
  );
  const head = properties[defaultKey];
  return [...(head === undefined ? [] : [head]), ...rest.map(([key, value]) => `${key}=${value ?? ""}`)].join(
    ",",
  );
}

export interface Nic {
  model: string;
  mac: string;
  options: Properties;
}

const NIC_OPTIONS = new Set(["bridge", "firewall", "link_down", "mtu", "queues", "rate", "tag", "trunks"]);

/** Parses a network card, `MODEL=MAC,bridge=…` or `model=MODEL,macaddr=MAC,…`. */
export function readNic(text: string): Nic {
  const { model, macaddr, ...rest } = readProperties(text, "model");
  const modelKey = Object.keys(rest).find((key) => !NIC_OPTIONS.has(key));
  const options = Object.fromEntries(Object.entries(rest).filter(([key]) => NIC_OPTIONS.has(key)));
  return {
    model: modelKey ?? model ?? "",
    mac: macaddr ?? (modelKey === undefined ? "" : (rest[modelKey] ?? "")),
    options,
  };
}

export function printNic({
  model,
  mac,
  options,
}: {
  model: string;
  mac: string;
  options: Record<string, string | undefined>;
}): string {
  return printProperties({ model: mac === "" ? model : `${model}=${mac}`, ...options }, "model");
}

/**
 * Returns the first unused key with a prefix.
 * For example, it returns `scsi1` for `scsi` if only `scsi0` is taken.
 */
export function freeKey(prefix: string, taken: Iterable<string>): string {
  const used = new Set(taken);
  let number = 0;
  while (used.has(`${prefix}${number}`)) number += 1;
  return `${prefix}${number}`;
}
