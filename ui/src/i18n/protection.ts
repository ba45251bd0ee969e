/** The texts about protecting and recovering VMs. They load with their views, not with the login page. */

import { deProtection } from "./deProtection";
import type { Shape } from "./en";
import { enProtection } from "./enProtection";
import { useLanguage, type Language } from "./text";

export type ProtectionText = Shape<typeof enProtection>;

const TEXTS: Record<Language, ProtectionText> = { en: enProtection, de: deProtection };

export const useProtectionText = (): ProtectionText => TEXTS[useLanguage().language];
