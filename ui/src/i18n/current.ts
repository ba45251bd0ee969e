/**
 * Holds the dictionary of the current language, for code that builds messages outside of React components.
 */

import { en, type Dictionary } from "./en";

let dictionary: Dictionary = en;

export function setWords(next: Dictionary): void {
  dictionary = next;
}

export function words(): Dictionary {
  return dictionary;
}
