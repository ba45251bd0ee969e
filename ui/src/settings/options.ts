/** Converts the cluster's options to a form's values and back. A property is named OPTION.PROPERTY. Pure. */

import type { Options } from "../api/settings";
import { readProperties } from "../guest/properties";
import { filled, valuesOf, withDelete, type Values } from "../shell/values";

const WITH_PROPERTIES = ["bwlimit", "crs", "ha", "migration", "next-id", "replication", "webauthn"];
/** In these options, the server keeps the properties that a change does not name. */
const MERGED = ["ha", "replication", "webauthn"];

function propertiesOf(value: unknown): Values {
  return typeof value === "string" ? readProperties(value, "type") : valuesOf(value ?? {});
}

const optionOf = (options: Options, name: string): unknown => options[name as keyof Options];

export function flatten(options: Options): Values {
  const properties = WITH_PROPERTIES.flatMap((option) =>
    Object.entries(propertiesOf(optionOf(options, option))).map(
      ([key, value]) => [`${option}.${key}`, value] as const,
    ),
  );
  return { ...valuesOf(options), ...Object.fromEntries(properties) };
}

/** Returns the parameters that apply `changes`. An option keeps the properties that they don't name. */
export function parametersFor(options: Options, changes: Values): Values {
  const texts: Record<string, string> = {};
  for (const [name, value] of Object.entries(changes)) {
    const [option = name, key] = name.split(".");
    if (key === undefined) texts[option] = value;
    else if (MERGED.includes(option))
      texts[option] = [texts[option], `${key}=${value}`].filter(Boolean).join();
    else {
      const properties = filled({
        ...propertiesOf(texts[option] ?? optionOf(options, option)),
        [key]: value,
      });
      texts[option] = Object.entries(properties)
        .map((pair) => pair.join("="))
        .join();
    }
  }
  return withDelete(texts);
}
