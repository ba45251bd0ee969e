/** Replaces some texts of a dictionary. Pure. */

/** Some of a dictionary's texts, at any depth. */
export type Rewording<Texts> = {
  [Key in keyof Texts]?: Texts[Key] extends string | ((...values: never[]) => unknown)
    ? Texts[Key]
    : Rewording<Texts[Key]>;
};

export function reworded<Texts extends object>(texts: Texts, words: NoInfer<Rewording<Texts>>): Texts {
  const result = { ...texts } as Record<string, unknown>;
  for (const [key, word] of Object.entries(words as Record<string, unknown>))
    result[key] = typeof word === "object" && word !== null ? reworded(result[key] as object, word) : word;
  return result as Texts;
}
