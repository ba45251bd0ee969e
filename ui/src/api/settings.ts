/** The requests for the cluster's options, and for the nodes' certificates. */

import type { Answer, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { nodePath } from "./paths";
import { on } from "./topics";

/** The answer of GET /cluster/options. Most options with several properties are objects. */
export type Options = Answer<"/cluster/options">;

export const useOptions = () => useLive(["options"], "/cluster/options", [on.file("datacenter.cfg")]);
export const readOptions = () => call("GET", "/cluster/options");
export const changeOptions = (changes: Parameters) => callAndRefresh("PUT", "/cluster/options", changes);

/** A row of GET /nodes/{node}/certificates/info. An invalid certificate has only a file name and a text. */
export type CertificateRow = Row<"/nodes/{}/certificates/info">;

export const useCertificates = (node: string) =>
  useLive(["certificate", node, "all"], `${nodePath(node)}/certificates/info`, [
    on.file(`nodes/${node}/`),
    on.taskEnd,
  ]);
export const installCertificate = (node: string, values: Parameters) =>
  callAndRefresh("POST", `${nodePath(node)}/certificates/custom`, { ...values, force: 1 });
export const removeCertificate = (node: string) =>
  callAndRefresh("DELETE", `${nodePath(node)}/certificates/custom`);
export const renewCertificate = (node: string) =>
  callAndRefresh("POST", `/kvorum${nodePath(node)}/certificates`, { force: 1 });
