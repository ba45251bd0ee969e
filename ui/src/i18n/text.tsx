/** Selects the page's language. The user's choice comes first, then the browser's language, then English. */

import { createContext, useContext, useLayoutEffect, useMemo, useState, type ReactNode } from "react";
import type { GuestType } from "../api/paths";
import { deForContainers, enForContainers, reworded } from "./forContainers";
import { de } from "./de";
import { setWords } from "./current";
import { en, type Dictionary } from "./en";

export type Language = "en" | "de";
export const LANGUAGES: Record<Language, { name: string; dictionary: Dictionary }> = {
  en: { name: "English", dictionary: en },
  de: { name: "Deutsch", dictionary: de },
};

const STORAGE_KEY = "kvorum.language";

interface LanguageState {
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

const FOR_CONTAINERS = { en: reworded(en, enForContainers), de: reworded(de, deForContainers) };

/** Makes the views that both types of guests share speak of a container, if `type` is one. */
export function WordsFor({ type, children }: { type: GuestType; children: ReactNode }) {
  const state = useLanguage();
  const value = useMemo(
    () => ({
      ...state,
      t: type === "lxc" ? FOR_CONTAINERS[state.language] : LANGUAGES[state.language].dictionary,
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
