/** The texts of the firewall. They load with its tabs. */

import { deFirewall } from "./deFirewall";
import type { Shape } from "./en";
import { enFirewall } from "./enFirewall";
import { useLanguage, type Language } from "./text";

export type FirewallText = Shape<typeof enFirewall>;

const TEXTS: Record<Language, FirewallText> = { en: enFirewall, de: deFirewall };

export const useFirewallText = (): FirewallText => TEXTS[useLanguage().language];
