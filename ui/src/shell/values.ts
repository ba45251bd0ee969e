/** The values of a form, as texts by parameter name, and their conversion for the API. Pure. */

export type Values = Readonly<Record<string, string>>;

/** Returns the texts and numbers of an answer as a form's values. */
export function valuesOf(answer: object): Values {
  const entries = Object.entries(answer).filter(([, value]) => ["string", "number"].includes(typeof value));
  return Object.fromEntries(entries.map(([name, value]) => [name, String(value)]));
}

/** Returns the values that the user has changed. Saving only these keeps other people's changes. */
export const changed = (initial: Values, values: Values): Values =>
  Object.fromEntries(Object.entries(values).filter(([name, value]) => value !== (initial[name] ?? "")));

export const filled = (values: Values): Values =>
  Object.fromEntries(Object.entries(values).filter(([, value]) => value !== ""));

/** Returns the parameters for changes. The names of emptied values go into `delete`. */
export function withDelete(changes: Values): Values {
  const emptied = Object.keys(changes).filter((name) => changes[name] === "");
  return filled({ ...changes, delete: emptied.join() });
}

export const itemsOf = (list: string | undefined): string[] => (list ?? "").split(",").filter(Boolean);

/** Returns the local day of a Unix time as YYYY-MM-DD. 0 means never, and gives an empty text. */
export function dayOf(seconds: number): string {
  if (seconds === 0) return "";
  const date = new Date(seconds * 1000);
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 10);
}

/** Converts the day in `expire` to the Unix time at which it begins. No day gives 0. */
export function withExpiry({ expire, ...values }: Values): Values {
  if (expire === undefined) return values;
  return { ...values, expire: String(expire === "" ? 0 : new Date(`${expire}T00:00`).getTime() / 1000) };
}

/** Returns the parameters of a new object without those that only repeat a default of the server. */
export function withoutDefaults<All extends Readonly<Record<string, unknown>>>(
  parameters: All,
  defaults: Readonly<Record<string, string | number>>,
): All {
  const isDefault = (name: string) => name in defaults && parameters[name] === defaults[name];
  return Object.fromEntries(Object.entries(parameters).filter(([name]) => !isDefault(name))) as All;
}
