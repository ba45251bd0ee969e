/** Converts a target's settings between its dialog and the API. */

import type { Parameters } from "../api/client";
import type { DeliveryRow, MatcherRow, TargetRow, TargetSettings, TargetType } from "../api/notifications";

export const TYPES: readonly TargetType[] = ["smtp", "sendmail", "gotify", "webhook"];
export const MODES = ["tls", "starttls", "insecure"] as const;
export const SEVERITIES = ["info", "notice", "warning", "error", "unknown"] as const;

/** The text of each field, by the name of its API parameter. */
export type TargetForm = Readonly<Record<string, string>>;

/** The fields of each type, in their order. */
export const FIELDS: Readonly<Record<TargetType, readonly string[]>> = {
  smtp: ["server", "mode", "port", "username", "password", "from-address", "mailto", "mailto-user"],
  sendmail: ["mailto", "mailto-user", "from-address"],
  gotify: ["server", "token"],
  webhook: ["method", "url", "header", "body", "secret"],
};
const LIST_FIELDS = new Set(["mailto", "mailto-user"]);
/** Fields with one value per line. */
export const MULTILINE_FIELDS: ReadonlySet<string> = new Set(["header", "body", "secret"]);

/**
 * Returns a target's settings as texts for the form. Secrets are missing, because the API never returns them.
 */
export function readForm(settings: TargetSettings | undefined): TargetForm {
  const form: Record<string, string> = {};
  for (const [key, value] of Object.entries(settings ?? {})) {
    if (key === "header" || key === "secret")
      form[key] = (value as string[]).map((text) => printPair(text, key)).join("\n");
    else if (key === "body") form[key] = decode(String(value));
    else form[key] = Array.isArray(value) ? value.join(", ") : String(value);
  }
  return form;
}

/** Returns the parameters for a new or an existing target. An empty text removes a setting. */
export function writeForm(type: TargetType, form: TargetForm, isNew: boolean): Parameters {
  const parameters: Record<string, string | readonly string[] | undefined> = {};
  for (const key of [...FIELDS[type], "comment"]) {
    const text = form[key] ?? "";
    const isOmitted = text === "" && (isNew || key === "password" || key === "token");
    if (isOmitted) continue;
    if (LIST_FIELDS.has(key)) parameters[key] = text === "" ? "" : text.split(/[\s,;]+/).filter(Boolean);
    else if (key === "header" || key === "secret")
      parameters[key] =
        text.trim() === ""
          ? ""
          : text
              .split("\n")
              .filter((line) => line.trim() !== "")
              .map((line) => readPair(line, key));
    else parameters[key] = key === "body" && text !== "" ? encode(text) : text;
  }
  const deleted = Object.keys(parameters).filter((key) => parameters[key] === "");
  for (const key of deleted) parameters[key] = undefined;
  return deleted.length > 0 ? { ...parameters, delete: deleted.join(",") } : parameters;
}

/** Returns all of a matcher's rules as one list. */
export function rulesOf(matcher: MatcherRow): readonly string[] {
  return [
    ...(matcher["match-severity"] ?? []),
    ...(matcher["match-field"] ?? []),
    ...(matcher["match-calendar"] ?? []),
  ];
}

const SEPARATORS = { header: ":", secret: "=" };

/**
 * Formats a header as `NAME: VALUE`, or a secret as `NAME=VALUE`, for the form.
 * A stored secret appears as `NAME` alone, and saving it that way keeps its value.
 */
function printPair(text: string, key: "header" | "secret"): string {
  const [, name = "", value] = /^name=([^,]*)(?:,value=(.*))?$/.exec(text) ?? [];
  return value === undefined
    ? name
    : `${name}${SEPARATORS[key]}${key === "header" ? " " : ""}${decode(value)}`;
}

function readPair(line: string, key: "header" | "secret"): string {
  const index = line.indexOf(SEPARATORS[key]);
  if (index < 0) return `name=${line.trim()}`;
  return `name=${line.slice(0, index).trim()},value=${encode(line.slice(index + 1).trim())}`;
}

const encode = (text: string): string => btoa(String.fromCharCode(...new TextEncoder().encode(text)));

function decode(text: string): string {
  try {
    return new TextDecoder().decode(Uint8Array.from(atob(text), (character) => character.charCodeAt(0)));
  } catch {
    return text; // The value is not base64, so it was probably written by hand.
  }
}

/** Returns whether an enabled matcher sends to a target. Any other target gets only tests. */
export function isUsed(target: string, matchers: readonly MatcherRow[]): boolean {
  return matchers.some((matcher) => !matcher.disable && matcher.target?.includes(target));
}

/** Returns whether notifications reach somebody. The built-in target may only fill a mailbox on the node. */
export function reachesSomebody(
  targets: readonly TargetRow[],
  matchers: readonly MatcherRow[],
  deliveries: readonly DeliveryRow[],
): boolean {
  const fails = (name: string) =>
    deliveries.some(({ target, state }) => target === name && (state === "failing" || state === "paused"));
  return targets.some(
    ({ name, origin, disable }) => origin !== "builtin" && !disable && isUsed(name, matchers) && !fails(name),
  );
}

/** Returns `wanted`, with a number if a target or matcher already has that name. */
export function freeName(wanted: string, taken: readonly { name: string }[]): string {
  let name = wanted;
  for (let number = 2; taken.some((other) => other.name === name); number += 1) name = `${wanted}-${number}`;
  return name;
}

/** Returns a topic for ntfy that nobody can guess, and that is easy to type on a phone. */
export function newTopic(): string {
  const letters = "abcdefghijkmnpqrstuvwxyz23456789";
  const random = Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => letters[byte % 32]);
  return `kvorum-${random.join("")}`;
}
