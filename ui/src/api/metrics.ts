/** The requests for metric servers. */

import type { Answer, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { on } from "./topics";

const PATH = "/cluster/metrics/server";
const NO_DELIVERIES: Delivery[] = [];

export type MetricServer = Row<typeof PATH>;
export type ServerSettings = Answer<"/cluster/metrics/server/{}">;
export type Delivery = Row<"/kvorum/cluster/metrics/status">;

export const useMetricServers = () => useLive(["metric servers", "list"], PATH, [on.file("status.cfg")]);

/** Returns for each enabled server and each node whether the figures arrive. */
export const useDeliveries = () =>
  useLive(["metric servers", "status"], "/kvorum/cluster/metrics/status", [on.file("status.cfg"), on.time], {
    missing: NO_DELIVERIES,
  });

export const serverPath = (id: string) => `${PATH}/${encodeURIComponent(id)}` as const;

export const readServer = (id: string): Promise<ServerSettings> => call("GET", serverPath(id));
export const addServer = (id: string, settings: Parameters) =>
  callAndRefresh("POST", serverPath(id), settings);
export const changeServer = (id: string, settings: Parameters) =>
  callAndRefresh("PUT", serverPath(id), settings);
export const removeServer = (id: string) => callAndRefresh("DELETE", serverPath(id));
