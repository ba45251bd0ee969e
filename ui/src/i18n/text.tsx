/** Selects the page's language. The user's choice comes first, then the browser's language, then English. */

import { createContext, useContext, useLayoutEffect, useMemo, useState, type ReactNode } from "react";
import type { GuestType } from "../api/paths";
import { deForContainers, enForContainers } from "./forContainers";
import { deForGuests, enForGuests } from "./forGuests";
import { reworded } from "./reworded";
import { de } from "./de";
import { setWords } from "./current";
import { en, type Dictionary } from "./en";

export type Language = "en" | "de";
export const LANGUAGES: Record<Language, { name: string; dictionary: Dictionary }> = {
  en: { name: "English", dictionary: en },
  de: { name: "Deutsch", dictionary: de },
};

const STORAGE_KEY = "kvorum.language";

/** The type of the guests that a view is about. */
export type Subject = GuestType | "both";

interface LanguageState {
  subject: Subject;
  language: Language;
  t: Dictionary;
  setLanguage: (language: Language) => void;
}

const LanguageContext = createContext<LanguageState | null>(null);

/** Provides the selected language to its children. */
export function TextProvider({ children }: { children: ReactNode }) {
  const [language, setLanguage] = useState<Language>(initialLanguage);
  useLayoutEffect(() => {
    document.documentElement.lang = language;
    setWords(LANGUAGES[language].dictionary, language);
  }, [language]);
  const state = useMemo<LanguageState>(
    () => ({
      language,
      subject: "qemu",
      t: LANGUAGES[language].dictionary,
      setLanguage: (next) => {
        localStorage.setItem(STORAGE_KEY, next);
        setLanguage(next);
      },
    }),
    [language],
  );
  return <LanguageContext value={state}>{children}</LanguageContext>;
}

const WORDS: Record<Subject, Record<Language, Dictionary>> = {
  qemu: { en, de },
  lxc: { en: reworded(en, enForContainers), de: reworded(de, deForContainers) },
  both: { en: reworded(en, enForGuests), de: reworded(de, deForGuests) },
};

/** Makes the views that both types of guests share speak of VMs, of a container, or of guests. */
export function WordsFor({ type, children }: { type: Subject; children: ReactNode }) {
  const state = useLanguage();
  const value = useMemo(
    () => ({
      ...state,
      subject: type,
      t: WORDS[type][state.language],
    }),
    [state, type],
  );
  return <LanguageContext value={value}>{children}</LanguageContext>;
}

/** Returns the dictionary of the selected language. */
export function useText(): Dictionary {
  return useLanguage().t;
}

/** Returns the selected language, its dictionary, and the function that changes the language. */
export function useLanguage(): LanguageState {
  const state = useContext(LanguageContext);
  if (!state) throw new Error("no TextProvider stands above this component");
  return state;
}

function initialLanguage(): Language {
  const stored = localStorage.getItem(STORAGE_KEY);
  if (stored === "de" || stored === "en") return stored;
  return navigator.language.toLowerCase().startsWith("de") ? "de" : "en";
}
