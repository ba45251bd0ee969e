/** The texts of errors. They load with the first error that has a code, not with the login page. */

import type { Cause } from "../api/client";
import { deErrors } from "./deErrors";
import { enErrors } from "./enErrors";
import { fill } from "./fill";
import { forPage } from "./serverText";
import type { Language } from "./text";

export type ErrorText = typeof enErrors;
export type ErrorCode = keyof ErrorText["sentences"];

export const ERROR_TEXTS: Record<Language, ErrorText> = { en: enErrors, de: deErrors };

export const isKnown = (code: string): code is ErrorCode => Object.hasOwn(enErrors.sentences, code);

/** Returns the page's sentences for an error. Returns undefined if the code is unknown or lacks a value. */
export function sentenceFor({ code, values }: Cause, language: Language): string | undefined {
  const { sentences, reasons } = ERROR_TEXTS[language];
  const own = Object.entries(reasons).find(([why]) => why === values.why)?.[1];
  const reason = own && fill(own, values);
  const text = isKnown(code) ? fill(sentences[code], reason ? { ...values, reason } : values) : undefined;
  return text && forPage(text);
}
