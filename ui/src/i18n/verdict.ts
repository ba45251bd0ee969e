/** The words for the server's verdicts about protection. They load with their views. */

import { deVerdict } from "./deVerdict";
import { enVerdict } from "./enVerdict";
import { useLanguage, type Language } from "./text";

export type VerdictText = typeof enVerdict;

const TEXTS: Record<Language, VerdictText> = { en: enVerdict, de: deVerdict };

export const useVerdictText = (): VerdictText => TEXTS[useLanguage().language];
