/** Reads and changes lists of tags, and gives each tag its colour. Pure. */

export const splitTags = (text = ""): string[] => [...new Set(text.split(/[\s,;]+/).filter(Boolean))];

export const isTag = (word: string): boolean => /^\w[\w.+-]*$/.test(word);

/** Returns the setting `tags` after the changes. `changes` maps a tag to whether the guest shall have it. */
export function withTags(text: string, changes: ReadonlyMap<string, boolean>): string {
  const tags = new Set(splitTags(text));
  for (const [tag, isWanted] of changes) tags[isWanted ? "add" : "delete"](tag);
  return [...tags].join(";");
}

/** Returns a tag's hue in degrees. It depends only on the name, so that all users see the same colour. */
export function hueOf(tag: string): number {
  let hash = 0;
  for (let index = 0; index < tag.length; index += 1) hash = (hash * 33 + tag.charCodeAt(index)) % 1009;
  // Red, amber and green stand for states. Closer hues can't be told apart.
  return 180 + (hash % 5) * 30;
}
