/** The texts of errors. They load with the first error that has a code, not with the login page. */

import type { Cause } from "../api/client";
import { liveData } from "../api/query";
import type { Resource } from "../api/types";
import { deErrors } from "./deErrors";
import { enErrors } from "./enErrors";
import { fill } from "./fill";
import type { Language } from "./text";

export type ErrorText = typeof enErrors;
export type ErrorCode = keyof ErrorText["sentences"];

export const ERROR_TEXTS: Record<Language, ErrorText> = { en: enErrors, de: deErrors };

export const isKnown = (code: string): code is ErrorCode => Object.hasOwn(enErrors.sentences, code);

/** Returns the page's sentences for an error. Returns undefined if the code is unknown or lacks a value. */
export function sentenceFor({ code, values }: Cause, language: Language): string | undefined {
  const { sentences, reasons, guestTypes } = ERROR_TEXTS[language];
  const own = Object.entries(reasons).find(([why]) => why === values.why)?.[1];
  const reason = own && fill(own, values);
  const noun = guestTypes[isContainer(values.vmid) ? "lxc" : "qemu"];
  const guest = "vmid" in values && { guest: `${noun} ${String(values.vmid)}` };
  if (!isKnown(code)) return undefined;
  const text = fill(sentences[code], { ...guest, ...values, ...(reason && { reason }) });
  const isFirst = sentences[code].startsWith("{guest}");
  return text && (isFirst ? text.charAt(0).toUpperCase() + text.slice(1) : text);
}

/** Returns the page's name for a parameter of the API, and its sentence for that parameter's error. */
export function parameterError(name: string, text: string, cause: Cause | undefined, language: Language) {
  const { parameters, refusedValue } = ERROR_TEXTS[language];
  const label = Object.entries(parameters).find(([known]) => known === name.replace(/\d+$/, ""))?.[1];
  return { label: label ?? name, text: (cause && sentenceFor(cause, language)) ?? (refusedValue || text) };
}

const isContainer = (id: unknown): boolean =>
  liveData.getQueryData<Resource[]>(["resources"])?.some(({ type, vmid }) => type === "lxc" && vmid === id) ??
  false;
