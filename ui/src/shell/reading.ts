/** Converts typed input to the API's format. It handles spaces, decimal commas, units and MAC address notations. Pure. */

/** The kind of value in a field: any text, a whole number, a number, a size in MiB or GiB, a rate, or a MAC address. */
export type Holds = "text" | "whole" | "number" | "MiB" | "GiB" | "MB/s" | "mac";

/** Returns the text for the API, or undefined if the input is ambiguous or invalid. */
export function read(typed: string, holds: Holds): string | undefined {
  const text = typed.replace(/[\u200b\ufeff]/g, "").trim();
  if (text === "" || holds === "text") return text;
  if (holds === "mac") return mac(text);
  if (holds === "whole") return whole(text);
  const parts = /^([\d.,'\s]*\d[.,]?)\s*([a-z/]*)$/i.exec(text);
  const number = decimal(parts?.[1] ?? "");
  if (number === undefined) return undefined;
  if (holds === "number") return String(number);
  const unit = parts?.[2] ?? "";
  if (holds === "MB/s" && unit.endsWith("b/s")) return undefined; // Mb/s means megabits
  const power = unit === "" ? POWERS.indexOf(holds.charAt(0)) : powerOf(holds === "MB/s" ? unit.replace(/\/s$/i, "") : unit);
  if (power < 0) return undefined;
  const size = number * 1024 ** (power - POWERS.indexOf(holds.charAt(0)));
  return holds === "MiB" && !Number.isInteger(size) ? undefined : String(size);
}

const POWERS = ["B", "K", "M", "G", "T", "P"];

/**
 * Returns the power of 1024 for a unit, or -1 if it is unknown. `G`, `GB`, `GiB` and `gb` all give 3, as everywhere in Kvorum.
 */
function powerOf(unit: string): number {
  return /^([kmgtp])(i?b)?$/i.test(unit) ? POWERS.indexOf(unit.charAt(0).toUpperCase()) : -1;
}

/** Parses a whole number with optional thousands separators. Leading zeros are kept, because one-time passwords have them. */
function whole(text: string): string | undefined {
  const plain = text.replace(/\s/g, "");
  if (/^\d+$/.test(plain)) return plain;
  return /^[1-9]\d{0,2}([.,'])\d{3}(\1\d{3})*$/.test(plain) ? plain.replace(/\D/g, "") : undefined;
}

/** Parses 1.5 and 1,5. Rejects 1.500, which has different meanings in English and German. */
function decimal(text: string): number | undefined {
  const plain = text.replace(/[\s']/g, "").replace(/[.,]$/, "");
  if (/^[1-9]\d{0,2}[.,]\d{3}$/.test(plain) || !/^\d*([.,]\d+)?$/.test(plain) || plain === "") return undefined;
  return Number(plain.replace(",", "."));
}

/** Converts the usual spellings of a MAC address to pairs with colons. Other texts are left for the server to check. */
function mac(text: string): string {
  const digits = text.replace(/[\s:.-]/g, "").toUpperCase();
  return /^[\dA-F]{12}$/.test(digits) ? (digits.match(/../g) ?? []).join(":") : text;
}
