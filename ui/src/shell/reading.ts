/**
 * Converts typed input to the API's format.
 * It handles spaces, decimal commas, units and MAC address notations. Pure.
 */

/**
 * The kind of value in a field: any text, a whole number, a number, a size in MiB or GiB, a rate, or a MAC
 * address.
 */
export type ValueKind = "text" | "whole" | "number" | "MiB" | "GiB" | "MB/s" | "mac";

/** Returns the text for the API, or undefined if the input is ambiguous or invalid. */
export function read(input: string, kind: ValueKind): string | undefined {
  const text = input.replace(/[\u200b\ufeff]/g, "").trim();
  if (text === "" || kind === "text") return text;
  if (kind === "mac") return normalizeMac(text);
  if (kind === "whole") return parseWhole(text);
  const parts = /^([\d.,'\s]*\d[.,]?)\s*([a-z/]*)$/i.exec(text);
  const number = parseDecimal(parts?.[1] ?? "");
  if (number === undefined) return undefined;
  if (kind === "number") return String(number);
  const unit = parts?.[2] ?? "";
  if (kind === "MB/s" && unit.endsWith("b/s")) return undefined; // Mb/s means megabits
  const power =
    unit === ""
      ? UNIT_PREFIXES.indexOf(kind.charAt(0))
      : powerOf(kind === "MB/s" ? unit.replace(/\/s$/i, "") : unit);
  if (power < 0) return undefined;
  const size = number * 1024 ** (power - UNIT_PREFIXES.indexOf(kind.charAt(0)));
  return kind === "MiB" && !Number.isInteger(size) ? undefined : String(size);
}

const UNIT_PREFIXES = ["B", "K", "M", "G", "T", "P"];

/**
 * Returns the power of 1024 for a unit, or -1 if it is unknown.
 * `G`, `GB`, `GiB` and `gb` all give 3, as everywhere in Kvorum.
 */
function powerOf(unit: string): number {
  return /^([kmgtp])(i?b)?$/i.test(unit) ? UNIT_PREFIXES.indexOf(unit.charAt(0).toUpperCase()) : -1;
}

/**
 * Parses a whole number with optional thousands separators.
 * Leading zeros are kept, because one-time passwords have them.
 */
function parseWhole(text: string): string | undefined {
  const compact = text.replace(/\s/g, "");
  if (/^\d+$/.test(compact)) return compact;
  return /^[1-9]\d{0,2}([.,'])\d{3}(\1\d{3})*$/.test(compact) ? compact.replace(/\D/g, "") : undefined;
}

/** Parses 1.5 and 1,5. Rejects 1.500, which has different meanings in English and German. */
function parseDecimal(text: string): number | undefined {
  const compact = text.replace(/[\s']/g, "").replace(/[.,]$/, "");
  if (/^[1-9]\d{0,2}[.,]\d{3}$/.test(compact) || !/^\d*([.,]\d+)?$/.test(compact) || compact === "")
    return undefined;
  return Number(compact.replace(",", "."));
}

/**
 * Converts the usual spellings of a MAC address to pairs with colons.
 * Other texts are left for the server to check.
 */
function normalizeMac(text: string): string {
  const digits = text.replace(/[\s:.-]/g, "").toUpperCase();
  return /^[\dA-F]{12}$/.test(digits) ? (digits.match(/../g) ?? []).join(":") : text;
}
