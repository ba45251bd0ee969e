/** The texts for certificates by ACME. They load with their tab, not with the login page. */

import { deAcme } from "./deAcme";
import type { Shape } from "./en";
import { enAcme } from "./enAcme";
import { useLanguage, type Language } from "./text";

export type AcmeText = Shape<typeof enAcme>;

const TEXTS: Record<Language, AcmeText> = { en: enAcme, de: deAcme };

export const useAcmeText = (): AcmeText => TEXTS[useLanguage().language];
