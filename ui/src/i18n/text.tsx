/** Selects the page's language. The user's choice comes first, then the browser's language, then English. */

import { createContext, useContext, useLayoutEffect, useMemo, useState, type ReactNode } from "react";
import { loadTexts, setTexts, type Language, type Subject, type Texts } from "./current";
import type { Dictionary } from "./en";

export { LANGUAGES, type Language, type Subject } from "./current";

const STORAGE_KEY = "kvorum.language";

interface LanguageState extends Texts {
  subject: Subject;
  t: Dictionary;
  setLanguage: (language: Language) => void;
}

const LanguageContext = createContext<LanguageState | null>(null);

/** Provides the selected language to its children. */
export function TextProvider({ initial, children }: { initial: Texts; children: ReactNode }) {
  const [texts, showTexts] = useState(initial);
  useLayoutEffect(() => {
    document.documentElement.lang = texts.language;
    setTexts(texts);
  }, [texts]);
  const state = useMemo<LanguageState>(
    () => ({
      ...texts,
      subject: "qemu",
      t: texts.dictionaries.qemu,
      setLanguage: (next) => {
        localStorage.setItem(STORAGE_KEY, next);
        // If the node does not answer, the choice takes effect when the page is loaded again.
        loadTexts(next).then(
          (loaded) => loaded.language === chosenLanguage() && showTexts(loaded),
          () => undefined,
        );
      },
    }),
    [texts],
  );
  return <LanguageContext value={state}>{children}</LanguageContext>;
}

/** Makes the views that both types of guests share speak of VMs, of a container, or of guests. */
export function WordsFor({ type, children }: { type: Subject; children: ReactNode }) {
  const state = useLanguage();
  const value = useMemo(
    () => ({
      ...state,
      subject: type,
      t: state.dictionaries[type],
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

export function chosenLanguage(): Language {
  const stored = localStorage.getItem(STORAGE_KEY);
  if (stored === "de" || stored === "en") return stored;
  return navigator.language.toLowerCase().startsWith("de") ? "de" : "en";
}
