/** Reads the dialog for an application, and builds the links to a running one. Pure. */

import type { Parameters } from "../api/client";
import { printProperties } from "../guest/properties";
import { webLink } from "../networks/webLink";
import { filled, type Values } from "../shell/values";

/** Returns an image's name without a pasted "docker pull". */
export const imageName = (text = ""): string => text.trim().replace(/^(?:\w+ pull +|\w+:\/\/)/, "");

/** Returns whether a text names an archive on a storage, and not an image in a registry. */
export const isArchive = (image: string): boolean => image.includes(":vztmpl/");

const linesOf = (text = ""): string[] =>
  text
    .split(/\r?\n/)
    .map((line) => line.trim())
    .filter((line) => line !== "" && !line.startsWith("#"));

const ESCAPES: Readonly<Record<string, string>> = { n: "\n", r: "\r", t: "\t" };

function unquoted(text: string): string {
  const double = /^\s*"((?:[^"\\]|\\.)*)"\s*(?:#.*)?$/.exec(text)?.[1];
  if (double !== undefined)
    return double.replace(/\\(["\\nrt])/g, (_, sign: string) => ESCAPES[sign] ?? sign);
  const single = /^\s*'((?:[^'\\]|\\.)*)'\s*(?:#.*)?$/.exec(text)?.[1];
  return single?.replaceAll("\\'", "'") ?? text.replace(/\s#.*/, "").trim();
}

/** Returns NAME=VALUE for a line of Compose's .env file, without its quotes and its comment. */
function variableOf(line: string): string {
  const [, name, value] = /^(?:export\s+)?([\w.-]+)\s*=(.*)$/.exec(line) ?? [];
  return name === undefined || value === undefined ? line : `${name}=${unquoted(value)}`;
}

/** Returns the parameters of a launch from the dialog's values. */
export function launchOf(values: Values): Parameters {
  const { image, bridge, ip, gw, env, volume, publish = "", gib, ...rest } = values;
  return {
    ...Object.fromEntries(Object.entries(filled(rest)).filter(([name]) => name !== "node")),
    image: imageName(image),
    disk: gib,
    net0: printProperties({ name: "eth0", ...(bridge ? { bridge, ip, gw } : {}) }, ""),
    env: linesOf(env).map(variableOf).join("\0") || undefined,
    volume: linesOf(volume),
    "image-volumes": 0,
    publish: publish.split(/[\s,]+/).filter(Boolean),
  };
}

export interface Place {
  /** The address and the port for a client. */
  text: string;
  /** Is missing if a browser is of no use there. */
  url?: string;
}

/** Returns where clients reach a port, such as 80/tcp. `host` and `outside` are those of its forward, if any. */
export function placeOf(port: string, host: string, outside?: number): Place {
  const [inside = "", protocol] = port.split("/");
  const text = `${host.includes(":") ? `[${host}]` : host}:${outside ?? inside}`;
  if (protocol === "udp") return { text: `${text} (UDP)` };
  return { text, url: webLink(text, Number(inside)) };
}

/** Returns the last lines that the latest run has printed. */
export const lastLines = (log: string, count = 10): string =>
  (log.split("-- new start --\n").at(-1) ?? "").trimEnd().split("\n").slice(-count).join("\n");
