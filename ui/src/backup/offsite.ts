/** Converts the form for a place off site into its request. Pure. */

import type { Parameters } from "../api/client";
import { printRules, type Rules } from "./jobForm";

export const SERVERS = ["s3", "sftp", "rest"] as const;
export type Server = (typeof SERVERS)[number];

export interface OffsiteForm {
  storage: string;
  server: Server;
  address: string;
  username: string;
  serverPassword: string;
  fingerprint: string;
  password: string;
  repeated: string;
  isAppendOnly: boolean;
  rules: Rules;
}

export const NEW_PLACE: OffsiteForm = {
  storage: "offsite",
  server: "s3",
  address: "",
  username: "",
  serverPassword: "",
  fingerprint: "",
  password: "",
  repeated: "",
  isAppendOnly: false,
  rules: { "keep-daily": "7", "keep-weekly": "4", "keep-monthly": "12" },
};

/** Returns the server that an address in restic's own form names. */
export const serverOf = (address: string): Server | undefined =>
  SERVERS.find((server) => address.startsWith(`${server}:`));

function repositoryOf({ server, address }: OffsiteForm): string {
  if (serverOf(address)) return address;
  return server === "rest" && !address.includes("://") ? `rest:https://${address}` : `${server}:${address}`;
}

export function isComplete(form: OffsiteForm): boolean {
  const hasLogin = form.server !== "s3" || (form.username !== "" && form.serverPassword !== "");
  const hasPassword = form.password !== "" && form.repeated === form.password;
  return form.storage !== "" && form.address !== "" && hasLogin && hasPassword;
}

export function printOffsite(form: OffsiteForm): Parameters {
  const login = { username: form.username, "server-password": form.serverPassword || undefined };
  return {
    storage: form.storage,
    repository: repositoryOf(form),
    ...(form.server !== "sftp" && form.username !== "" ? login : {}),
    ...(form.server !== "sftp" && form.fingerprint !== "" ? { fingerprint: form.fingerprint } : {}),
    password: form.password,
    ...(form.isAppendOnly
      ? { "append-only": 1 }
      : { "prune-backups": printRules(form.rules) || "keep-all=1" }),
  };
}
