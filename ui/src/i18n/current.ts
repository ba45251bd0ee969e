/**
 * Loads the dictionaries, and holds the current language, also for code outside of React components.
 * Each language is a file of its own, so the login page loads only one.
 */

import type { GuestType } from "../api/paths";
import type { Dictionary } from "./en";
import { deForContainers, enForContainers } from "./forContainers";
import { deForGuests, enForGuests } from "./forGuests";
import { reworded } from "./reworded";

export const LANGUAGES = {
  en: {
    name: "English",
    load: async () => (await import("./en")).en,
    lxc: enForContainers,
    both: enForGuests,
  },
  de: {
    name: "Deutsch",
    load: async () => (await import("./de")).de,
    lxc: deForContainers,
    both: deForGuests,
  },
};
export type Language = keyof typeof LANGUAGES;

/** The type of the guests that a view is about. */
export type Subject = GuestType | "both";

export interface Texts {
  language: Language;
  dictionaries: Record<Subject, Dictionary>;
}

let current: Texts | undefined;

export async function loadTexts(language: Language): Promise<Texts> {
  const { load, lxc, both } = LANGUAGES[language];
  const qemu: Dictionary = await load();
  return { language, dictionaries: { qemu, lxc: reworded(qemu, lxc), both: reworded(qemu, both) } };
}

export function setTexts(texts: Texts): void {
  current = texts;
}

export const currentLanguage = (): Language => current?.language ?? "en";

export function words(): Dictionary {
  if (!current) throw new Error("no language is loaded yet");
  return current.dictionaries.qemu;
}
