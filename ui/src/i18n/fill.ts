/** Fills the placeholders of a text with the values that the server has sent. */

const PLACEHOLDER = /\{(\w+)\}/g;

/** Replaces each {name} in `text` with its value. Returns undefined if a value is missing. */
export function fill(text: string, values: Readonly<Record<string, unknown>>): string | undefined {
  if ([...text.matchAll(PLACEHOLDER)].some(([, name = ""]) => !Object.hasOwn(values, name))) return undefined;
  return text.replace(PLACEHOLDER, (_, name: string) => String(values[name]));
}
