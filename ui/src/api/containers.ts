/** The requests for container templates and OCI images, for a container's devices, and for its log. */

import { loadSentences } from "../errors/sentences";
import { currentLanguage } from "../i18n/current";
import type { Answer, Row } from "./answers";
import { ApiError, call, type Parameters } from "./client";
import { startTask, useLive } from "./live";
import { nodePath, storagePath, taskPath } from "./paths";
import { liveData, useQuery } from "./query";
import { NOTHING, on, ONE_LOOK } from "./topics";

export type CatalogueRow = Row<"/nodes/{}/aplinfo">;
export type ImageFacts = Answer<"/kvorum/nodes/{}/applications/image">;

const TASK_POLL_MS = 500;
const LOG_POLL_MS = 1000;
const LOG_CHARACTERS = 512 * 1024;

/** Returns the templates that a node can download. The node may have to ask its image server. */
export const useCatalogue = (node: string, enabled = true) =>
  useQuery({
    queryKey: ["catalogue", node],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", `${nodePath(node)}/aplinfo`),
    enabled,
  });

export const downloadTemplate = (node: string, storage: string, template: string): Promise<string> =>
  startTask("POST", `${nodePath(node)}/aplinfo`, { storage, template });

export const listTags = (node: string, reference: string): Promise<string[]> =>
  call("GET", `${nodePath(node)}/query-oci-repo-tags`, { reference });

export const pullImage = (
  node: string,
  storage: string,
  reference: string,
  replace: boolean,
): Promise<string> =>
  startTask("POST", `${storagePath(node, storage)}/oci-registry-pull`, {
    reference,
    replace: replace ? 1 : undefined,
  });

export const describeImage = (node: string, image: string): Promise<ImageFacts> =>
  call("GET", `/kvorum${nodePath(node)}/applications/image`, { image });

/**
 * Pulls an image, because its tag may have moved, and returns what it declares.
 * If the pull fails but the node has an earlier one, that one counts, and `notPulled` has the reason.
 */
export async function fetchImage(
  node: string,
  image: string,
  isWanted: () => boolean,
  onProgress: (doing: string) => void,
): Promise<ImageFacts & { notPulled?: string }> {
  const facts = await describeImage(node, image);
  const isCached = facts.volumes !== undefined;
  if (isCached && /^$|@sha256:/.test(facts.reference)) return facts; // a file or a digest can't change
  const [storage = "", filename] = facts.template.split(":vztmpl/");
  const { reference } = facts;
  onProgress("");
  try {
    const upid = await startTask("POST", `${storagePath(node, storage)}/oci-registry-pull`, {
      reference,
      filename,
      replace: isCached ? 1 : undefined,
    });
    await succeeds(node, upid, isWanted, onProgress);
  } catch (error) {
    if (!isCached) throw error;
    return { ...facts, notPulled: (error as Error).message };
  }
  return describeImage(node, image);
}

export const launchApplication = (node: string, parameters: Parameters): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/applications`, parameters);

/** Returns the image of a run. `run` is the id of its first process, or the time of its crash. */
export const useRunningImage = ({ node, vmid }: { node: string; vmid: number }, run: number | undefined) =>
  useQuery({
    queryKey: ["running image", node, vmid, run],
    changedBy: NOTHING,
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/lxc/${vmid}/image`),
    enabled: run !== undefined,
    staleTime: Infinity,
  });

/** Returns the end of the output of a container that has crashed at `time`. */
export const useLastOutput = ({ node, vmid }: { node: string; vmid: number }, time: number) =>
  useQuery({
    queryKey: ["last output", node, vmid, time],
    changedBy: NOTHING,
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/lxc/${vmid}/log`, { lines: 20 }),
    gcTime: 0,
  });

export const updateImage = (
  node: string,
  vmid: number,
  values: Readonly<Record<string, string>>,
): Promise<string> => startTask("POST", `/kvorum${nodePath(node)}/lxc/${vmid}/update-image`, values);

export const revertImage = (node: string, vmid: number, volume: string): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/lxc/${vmid}/revert-image`, { volume });

/** Returns the paths of the node's devices that containers commonly get. */
export const useContainerDevices = (node: string) =>
  useLive(["container devices", node], `/kvorum${nodePath(node)}/container-devices`, ONE_LOOK, {
    missing: [],
  });

/** Waits for the end of a task, and throws its error. Returns false at once if `isWanted` says so. */
export async function succeeds(
  node: string,
  upid: string,
  isWanted: () => boolean,
  onProgress?: (doing: string) => void,
): Promise<boolean> {
  while (isWanted()) {
    const { status, exitstatus = "", cause, doing } = await call("GET", `${taskPath(node, upid)}/status`);
    if (status !== "running" && !/^(OK|WARNINGS)/.test(exitstatus)) {
      const sentence = cause && (await loadSentences())?.(cause, currentLanguage());
      const details = sentence ? exitstatus : undefined;
      throw new ApiError(500, { message: sentence ?? exitstatus, coded: cause, node, details });
    }
    if (doing) onProgress?.(doing);
    if (status !== "running") return isWanted();
    await new Promise((resolve) => setTimeout(resolve, TASK_POLL_MS));
  }
  return false;
}

/** Returns the end of a container's output. Each request gets only what is new. */
export function useConsoleLog({ node, vmid }: { node: string; vmid: number }) {
  const queryKey = ["console log", node, vmid];
  return useQuery({
    queryKey,
    changedBy: [on.time],
    queryFn: async () => {
      const known = liveData.getQueryData<{ text: string; cursor: string }>(queryKey);
      const next = await call(
        "GET",
        `/kvorum${nodePath(node)}/lxc/${vmid}/log`,
        known ? { cursor: known.cursor } : {},
      );
      const before = known && !next.gap ? known.text : "";
      return { text: (before + next.text).slice(-LOG_CHARACTERS), cursor: next.cursor };
    },
    refetchInterval: LOG_POLL_MS,
    gcTime: 0,
  });
}
