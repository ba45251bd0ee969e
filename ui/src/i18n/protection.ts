/** The texts about protecting and recovering guests. They load with their views, not with the login page. */

import { deProtection } from "./deProtection";
import type { Shape } from "./en";
import { enProtection } from "./enProtection";
import { deProtectionForContainers, enProtectionForContainers } from "./protectionForContainers";
import { reworded } from "./reworded";
import { useLanguage, type Language } from "./text";

export type ProtectionText = Shape<typeof enProtection>;

const TEXTS: Record<Language, ProtectionText> = { en: enProtection, de: deProtection };

const FOR_CONTAINERS: Record<Language, ProtectionText> = {
  en: reworded(TEXTS.en, enProtectionForContainers),
  de: reworded(TEXTS.de, deProtectionForContainers),
};

export function useProtectionText(): ProtectionText {
  const { language, subject } = useLanguage();
  return (subject === "lxc" ? FOR_CONTAINERS : TEXTS)[language];
}
