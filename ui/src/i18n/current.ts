/**
 * Holds the dictionary of the current language, for code that builds messages outside of React components.
 */

import { en, type Dictionary } from "./en";
import type { Language } from "./text";

let dictionary: Dictionary = en;
let language: Language = "en";

export function setWords(next: Dictionary, nextLanguage: Language): void {
  dictionary = next;
  language = nextLanguage;
}

export const currentLanguage = (): Language => language;

export function words(): Dictionary {
  return dictionary;
}
