/** The texts of the settings, the logs and the import. They load with these views, not with the login page. */

import { deAdmin } from "./deAdmin";
import type { Shape } from "./en";
import { enAdmin } from "./enAdmin";
import { useLanguage, type Language } from "./text";

export type AdminText = Shape<typeof enAdmin>;

const TEXTS: Record<Language, AdminText> = { en: enAdmin, de: deAdmin };

export const useAdminText = (): AdminText => TEXTS[useLanguage().language];
