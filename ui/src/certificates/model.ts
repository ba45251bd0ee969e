/** Converts between ACME's forms and the API's parameters. Pure. */

import type { AcmeStatus, Challenge } from "../api/acme";
import type { AcmeText } from "../i18n/acme";
import type { FieldSpec } from "../shell/FormDialog";
import { filled, withDelete, type Values } from "../shell/values";

export const STANDALONE = "standalone";
/** The number of a node's options `acmedomainN`. Further domains can only be validated on port 80. */
const SLOTS = 6;
const SETTING = "data.";
const SECRET = /key|secret|pass|token|pwd|auth/i;

/** Returns the form of a node's domains. The rows' fields are `domainN`, `pluginN` and `aliasN`. */
export function domainForm({ domains }: Pick<AcmeStatus, "domains">): Values {
  const rows = domains.flatMap(({ domain, plugin, alias = "" }, n) =>
    Object.entries({
      [`domain${n}`]: domain,
      [`plugin${n}`]: plugin === STANDALONE ? "" : plugin,
      [`alias${n}`]: alias,
    }),
  );
  return Object.fromEntries(rows);
}

/** Returns the numbers of the rows to show: all that have been used, and an empty one. */
export function rowsOf(values: Values): number[] {
  const used = Object.keys(filled(values)).map((name) => Number(/^domain(\d+)$/.exec(name)?.[1] ?? -1));
  return Array.from({ length: Math.max(-1, ...used) + 2 }, (_, n) => n);
}

/** Returns the node's options for a form. Throws if the form has no domain, or too many with a plugin. */
export function domainOptions(values: Values, account: string, a: AcmeText): Values {
  const rows = rowsOf(values).flatMap((n) =>
    (values[`domain${n}`] ?? "")
      .split(/[\s,;]+/)
      .filter(Boolean)
      .map((domain) => ({ domain, plugin: values[`plugin${n}`], alias: values[`alias${n}`]?.trim() })),
  );
  const byHttp = rows.filter(({ plugin }) => !plugin).map(({ domain }) => domain);
  const byDns = rows
    .filter(({ plugin }) => plugin)
    .map(({ domain, plugin = "", alias }) => `${domain},plugin=${plugin}${alias ? `,alias=${alias}` : ""}`);
  if (rows.length === 0) throw new Error(a.noDomain);
  if (byDns.length > SLOTS) throw new Error(a.tooManyDomains(SLOTS));
  const acme = `account=${account}${byHttp.length > 0 ? `,domains=${byHttp.join(";")}` : ""}`;
  return withDelete({ acme, ...slots(byDns) });
}

/** The parameters that remove a node's ACME settings. */
export const NO_DOMAINS = withDelete({ acme: "", ...slots([]) });

function slots(domains: readonly string[]): Values {
  return Object.fromEntries(Array.from({ length: SLOTS }, (_, n) => [`acmedomain${n}`, domains[n] ?? ""]));
}

/** Returns the fields for a DNS provider's settings. */
export const settingFields = (provider: Challenge | undefined): FieldSpec[] =>
  Object.entries(provider?.schema.fields ?? {}).map(([name, { description }]) => ({
    name: SETTING + name,
    label: name,
    hint: description,
    ...(SECRET.test(name) && { kind: "secret" }),
  }));

/** Returns a plugin's parameters. Without any of the provider's settings, the stored ones stay. */
export function pluginParameters({ data = "", ...values }: Values): Values {
  const entries = Object.entries(values);
  const lines = entries
    .filter(([name, value]) => name.startsWith(SETTING) && value.trim() !== "")
    .map(([name, value]) => `${name.slice(SETTING.length)}='${value.trim()}'`);
  const text = [...lines, data].join("\n").trim();
  const others = Object.fromEntries(entries.filter(([name]) => !name.startsWith(SETTING)));
  return text === "" ? others : { ...others, data: `${text}\n` };
}

/** Returns a CA's address if it is safe as a link. */
export const linkOf = (url: string): string | undefined => (/^https?:\/\//i.test(url) ? url : undefined);
