/** The requests for ACME: accounts, plugins, and the certificates that nodes order. */

import type { Answer, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, startTask, useLive } from "./live";
import { nodePath } from "./paths";
import { on } from "./topics";

const ACCOUNTS = "/cluster/acme/account";
const PLUGINS = "/cluster/acme/plugins";
const NO_PLUGINS: Plugin[] = [];

export type AcmeStatus = Answer<"/kvorum/nodes/{}/acme">;
export type AccountDetails = Answer<"/cluster/acme/account/{}">;
export type Directory = Row<"/cluster/acme/directories">;
export type Meta = Answer<"/cluster/acme/meta">;
export type Plugin = Row<typeof PLUGINS>;
export type Challenge = Row<"/cluster/acme/challenge-schema">;

/** Returns a node's domains and the state of its renewal, or null if its release has no ACME. */
export const useAcmeStatus = (node: string) =>
  useLive(
    ["certificate", node, "acme"],
    `/kvorum${nodePath(node)}/acme`,
    [on.file(`nodes/${node}/`), on.taskEnd],
    { missing: null },
  );

const certificatePath = (node: string) => `${nodePath(node)}/certificates/acme/certificate` as const;

export const changeAcmeSettings = (node: string, settings: Parameters) =>
  callAndRefresh("PUT", `${nodePath(node)}/config`, settings);
export const orderCertificate = (node: string) => startTask("POST", certificatePath(node), { force: 1 });
export const renewByAcme = (node: string) => startTask("PUT", certificatePath(node), { force: 1 });
export const revokeCertificate = (node: string) => startTask("DELETE", certificatePath(node));

const accountPath = (name: string) => `${ACCOUNTS}/${encodeURIComponent(name)}` as const;

export const useAccounts = () => useLive(["certificate", "/accounts"], ACCOUNTS, [on.taskEnd, on.time]);
export const readAccount = (name: string): Promise<AccountDetails> => call("GET", accountPath(name));
export const readDirectories = (): Promise<Directory[]> => call("GET", "/cluster/acme/directories");
/** Makes the node contact the CA. Call it only when the user has chosen that CA. */
export const askDirectory = (directory: string): Promise<Meta> =>
  call("GET", "/cluster/acme/meta", { directory });
export const registerAccount = (values: Parameters) => startTask("POST", ACCOUNTS, values);
export const changeAccount = (name: string, values: Parameters) =>
  startTask("PUT", accountPath(name), values);
export const deactivateAccount = (name: string, values: Parameters) =>
  startTask("DELETE", accountPath(name), values);

const pluginPath = (id: string) => `${PLUGINS}/${encodeURIComponent(id)}` as const;

export const usePlugins = () =>
  useLive(["certificate", "/plugins"], PLUGINS, [on.time], {
    missing: NO_PLUGINS,
    parameters: { type: "dns" },
  });
export const readChallenges = (): Promise<Challenge[]> => call("GET", "/cluster/acme/challenge-schema");
export const addPlugin = (values: Parameters) => callAndRefresh("POST", PLUGINS, { ...values, type: "dns" });
export const changePlugin = (id: string, values: Parameters) => callAndRefresh("PUT", pluginPath(id), values);
export const removePlugin = (id: string) => callAndRefresh("DELETE", pluginPath(id));
