/** Formats sizes, percentages and times for display. */

import type { Language } from "./text";

const BINARY_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** `toLocaleString` would build a new format for each number, which takes much longer than its use. */
const numberFormats = new Map<string, Intl.NumberFormat>();

function formatNumber(
  value: number,
  language: Language,
  minimumFractionDigits: number,
  maximumFractionDigits: number,
): string {
  const key = `${language} ${minimumFractionDigits} ${maximumFractionDigits}`;
  const format =
    numberFormats.get(key) ??
    new Intl.NumberFormat(language, { minimumFractionDigits, maximumFractionDigits });
  numberFormats.set(key, format);
  return format.format(value);
}

/** Formats a number of bytes with about three significant digits: 1610612736 becomes "1.5 GiB". */
export function bytes(count: number, language: Language): string {
  let value = count;
  let unit = 0;
  while (value >= 1024 && unit < BINARY_UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  const digits = unit === 0 || value >= 100 ? 0 : value >= 10 ? 1 : 2;
  return `${formatNumber(value, language, 0, digits)} ${BINARY_UNITS[unit] ?? ""}`;
}

/**
 * Formats a number with `digits` decimal places.
 * With two, 1.5 becomes "1.50" in English and "1,50" in German.
 */
export function decimal(value: number, digits: number, language: Language): string {
  return formatNumber(value, language, digits, digits);
}

/**
 * Formats a fraction as a percentage, with one decimal place below 10 %: 0.034 becomes "3.4 %", and 0.1234
 * becomes "12 %".
 */
export function percent(fraction: number, language: Language): string {
  return `${formatNumber(fraction * 100, language, 0, fraction < 0.1 ? 1 : 0)} %`;
}

/** Formats a number of seconds in its two largest units: "3d 4h", "4h 05m", "5m 06s" or "6s". */
export function duration(seconds: number): string {
  const total = Math.max(0, Math.floor(seconds));
  const [days, hours] = [Math.floor(total / 86400), Math.floor(total / 3600) % 24];
  const [minutes, rest] = [Math.floor(total / 60) % 60, total % 60];
  if (days > 0) return `${days}d ${hours}h`;
  if (hours > 0) return `${hours}h ${twoDigits(minutes)}m`;
  return minutes > 0 ? `${minutes}m ${twoDigits(rest)}s` : `${rest}s`;
}

/** Formats an upper bound of time in words, rounded up: 61 seconds become "2 minutes". */
export function atMost(seconds: number, language: Language): string {
  const [unit, length] = seconds < 60 ? ["second", 1] : seconds <= 7200 ? ["minute", 60] : ["hour", 3600];
  return Math.ceil(seconds / length).toLocaleString(language, { style: "unit", unit, unitDisplay: "long" });
}

/** Formats Unix seconds as a time of day. The date is added unless it is today. */
export function moment(seconds: number, language: Language, now: Date): string {
  const date = new Date(seconds * 1000);
  const time = date.toLocaleTimeString(language, { hour: "2-digit", minute: "2-digit", second: "2-digit" });
  if (date.toDateString() === now.toDateString()) return time;
  return `${date.toLocaleDateString(language, { month: "short", day: "numeric" })} ${time}`;
}

/** Formats Unix seconds as a date with its year, and a time without seconds: "Mar 13, 2026, 9:00 PM". */
export function dateAndTime(seconds: number, language: Language): string {
  return new Date(seconds * 1000).toLocaleString(language, { dateStyle: "medium", timeStyle: "short" });
}

function twoDigits(number: number): string {
  return String(number).padStart(2, "0");
}

/** Returns a short time span, such as "12 ms" or "2.4 s". */
export function shortTime(milliseconds: number, language: string): string {
  if (milliseconds < 1000) return `${milliseconds} ms`;
  return `${(milliseconds / 1000).toLocaleString(language, { maximumFractionDigits: 1 })} s`;
}
