/** Turns the server's description of a kind of storage, and the values of its form, into requests. Pure. */

import type { StorageEntry, StorageKind } from "../api/storages";

export type Setting = StorageKind["settings"][number];
export type Values = Readonly<Record<string, string>>;

export const isSecret = ({ type }: Setting): boolean => type === "secret" || type === "secret-text";

/** Returns the value of a setting that storage.cfg does not have. */
const unsetValue = (setting: Setting): string => (setting.type === "boolean" ? setting.default || "0" : "");

/** Returns the values with which a form starts: those of a storage, or the suggestions for a new one. */
export function initialValues(kind: StorageKind, entry?: StorageEntry): Values {
  const stored = entry as Readonly<Record<string, string | number | undefined>> | undefined;
  const valueOf = (setting: Setting) => (stored ? stored[setting.key] : setting.suggested || undefined);
  return Object.fromEntries(
    kind.settings.map((each) => [each.key, String(valueOf(each) ?? unsetValue(each))]),
  );
}

/** The settings that have no effect while a flag is on, with that flag. */
const RULED_OUT_BY: Readonly<Partial<Record<string, string>>> = {
  password: "own-password",
  "prune-backups": "append-only",
};

/** Returns the settings that make sense with the other values, such as a password only with a user name. */
export function applicable(kind: StorageKind, values: Values): Setting[] {
  const isOffered = ({ only_if: condition }: Setting) =>
    !condition || condition.prefixes.some((prefix) => values[condition.key]?.startsWith(prefix));
  const offered = kind.settings.filter(isOffered);
  const isSet = (key: string) => values[key] !== "" && offered.some((setting) => setting.key === key);
  const isOn = (flag = "") => isSet(flag) && values[flag] === "1";
  return offered.filter(({ key, needs }) => needs.every(isSet) && !isOn(RULED_OUT_BY[key]));
}

/** Returns whether a new storage has all it needs. Only the server knows if it has kept a repository's password. */
export function isComplete(kind: StorageKind, values: Values): boolean {
  const mayBeKept = (key: string) => kind.encrypted === 1 && key === "password";
  return applicable(kind, values).every(
    ({ key, required }) => !required || mayBeKept(key) || values[key] !== "",
  );
}

/** Returns the values of `settings` that differ from `before`, or else from their defaults. */
export function changedValues(settings: readonly Setting[], values: Values, before: Values = {}): Values {
  return Object.fromEntries(
    settings
      .filter((each) => values[each.key] !== (before[each.key] ?? unsetValue(each)))
      .map(({ key }) => [key, values[key] ?? ""]),
  );
}

/** Returns the parameters for the scan of a setting, or undefined while a required value is missing. */
export function scanParameters(kind: StorageKind, { scan }: Setting, values: Values): Values | undefined {
  const parameters: Record<string, string> = {};
  for (const [name, key] of Object.entries(scan?.parameters ?? {})) {
    const source = applicable(kind, values).find((setting) => setting.key === key);
    if (source && values[key]) parameters[name] = values[key];
    else if (source?.required) return undefined;
  }
  return parameters;
}

/** Returns where a storage keeps its data. An unsupported kind of storage shows its server or its path. */
export function placeOf(entry: StorageEntry, kind: StorageKind | undefined): string {
  const values = entry as Readonly<Record<string, string | number | undefined>>;
  if (!kind) return entry.server ?? entry.pool ?? entry.path ?? "";
  const valueOf = (key: string) => values[key] ?? kind.settings.find((each) => each.key === key)?.default;
  return kind.place.replaceAll(/\{([^}]+)\}/g, (_, key: string) => String(valueOf(key) ?? ""));
}

/** Returns the format of a new disk: qcow2 if only that has snapshots, and else "" for the storage's own. */
export function defaultFormat(kind: StorageKind | undefined): string {
  const formats = kind?.capabilities.snapshots ?? [];
  return formats.includes("qcow2") && !formats.includes("raw") ? "qcow2" : "";
}
