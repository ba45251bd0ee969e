/** Loads the page's sentences for the codes of errors when they are first needed. */

import { useEffect, useState } from "react";
import type { Cause } from "../api/client";
import { useLanguage, type Language } from "../i18n/text";

type SentenceFor = (cause: Cause, language: Language) => string | undefined;

/** How long an error waits for the sentences. After that, it keeps the server's text. */
const DEADLINE_MS = 10_000;

type Texts = typeof import("../i18n/errors");
let loaded: Texts | undefined;

/** Returns the functions that find an error's words, or undefined if they can't be loaded. */
export async function loadErrorTexts(): Promise<Texts | undefined> {
  loaded ??= await new Promise<Texts | undefined>((resolve) => {
    setTimeout(resolve, DEADLINE_MS, undefined);
    import("../i18n/errors").then(resolve, () => resolve(undefined));
  });
  return loaded;
}

export const loadSentences = async (): Promise<SentenceFor | undefined> =>
  (await loadErrorTexts())?.sentenceFor;

/** Returns the sentences for a cause, as soon as they are loaded. */
export function useSentence(cause: Cause | undefined): string | undefined {
  const { language } = useLanguage();
  const [sentenceFor, setSentenceFor] = useState(() => loaded?.sentenceFor);
  const isNeeded = cause !== undefined && sentenceFor === undefined;
  useEffect(() => {
    if (isNeeded) void loadSentences().then((found) => setSentenceFor(() => found));
  }, [isNeeded]);
  return cause && sentenceFor?.(cause, language);
}
