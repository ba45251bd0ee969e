/** The rules for a snapshot's name. */

export const CURRENT = "current";

/**
 * Returns whether a snapshot name is valid: 2 to 40 letters, digits, `-` or `_`, starting with a letter, and
 * not `current`.
 */
export function isValidName(name: string): boolean {
  return /^[A-Za-z][A-Za-z0-9_-]{1,39}$/.test(name) && name !== CURRENT;
}
