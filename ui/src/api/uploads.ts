/** Uploads files from the browser to storages. An upload continues when the user switches to another view. */

import { useSyncExternalStore } from "react";
import { words } from "../i18n/current";
import { csrfHeaders, parseAnswer, type Explained } from "./client";
import { refreshAll } from "./live";
import { nodePath } from "./paths";

export interface Upload {
  id: number;
  node: string;
  storage: string;
  name: string;
  /** The progress from 0 to 1. */
  share: number;
  /** Why the upload failed. */
  failure?: Explained;
}

export interface FileForm {
  content: string;
  name: string;
  file: File;
  /** The checksum and its algorithm. */
  more: Readonly<Record<string, string>>;
}

let uploads: readonly Upload[] = [];
let lastId = 0;
const requests = new Map<number, XMLHttpRequest>();
/** For each upload, the function that starts it again. */
const restarts = new Map<number, () => void>();
const listeners = new Set<() => void>();

export function useUploads(): readonly Upload[] {
  return useSyncExternalStore(
    (listener) => {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
    () => uploads,
  );
}

/** Starts an upload. `onTask` gets the UPID of the task that stores the file. */
export function beginUpload(
  node: string,
  storage: string,
  source: FileForm,
  onTask: (upid: string) => void,
): void {
  const id = ++lastId;
  const form = new FormData();
  for (const [name, value] of Object.entries({ content: source.content, ...source.more }))
    form.append(name, value);
  // The file comes last, because the server needs the other fields first.
  form.append("filename", source.file, source.name);
  const request = new XMLHttpRequest(); // fetch can't report an upload's progress.
  const path = `${nodePath(node)}/storage/${encodeURIComponent(storage)}/upload`;
  request.open("POST", `/api2/json${path}`);
  for (const [name, value] of Object.entries(csrfHeaders())) request.setRequestHeader(name, value);
  request.upload.onprogress = ({ loaded, total }) =>
    updateUpload(id, { share: total > 0 ? loaded / total : 0 });
  request.onerror = () => fail({ message: words().errors.silent });
  request.onload = async () => {
    const answer = await parseAnswer(request.status, request.statusText, request.responseText, path);
    if (answer.failure !== undefined) {
      fail(answer.failure);
      return;
    }
    removeUpload(id);
    onTask(String(answer.data));
    void refreshAll();
  };
  const fail = (failure: Explained) => {
    requests.delete(id);
    updateUpload(id, { failure });
    updateUnloadGuard();
  };
  requests.set(id, request);
  restarts.set(id, () => beginUpload(node, storage, source, onTask));
  setUploads([...uploads, { id, node, storage, name: source.name, share: 0 }]);
  updateUnloadGuard();
  request.send(form);
}

/** Repeats a failed upload from the beginning. */
export function repeatUpload(id: number): void {
  const restart = restarts.get(id);
  endUpload(id);
  restart?.();
}

/** Stops an upload, or removes a failed one from the list. The server keeps no incomplete file. */
export function endUpload(id: number): void {
  requests.get(id)?.abort();
  removeUpload(id);
}

function removeUpload(id: number): void {
  requests.delete(id);
  restarts.delete(id);
  setUploads(uploads.filter((upload) => upload.id !== id));
  updateUnloadGuard();
}

function updateUpload(id: number, changes: Partial<Upload>): void {
  setUploads(uploads.map((upload) => (upload.id === id ? { ...upload, ...changes } : upload)));
}

function setUploads(next: readonly Upload[]): void {
  uploads = next;
  for (const listener of listeners) listener();
}

/** Makes the browser ask for confirmation if the user leaves the page during an upload. */
function updateUnloadGuard(): void {
  window.removeEventListener("beforeunload", confirmUnload);
  if (requests.size > 0) window.addEventListener("beforeunload", confirmUnload);
}

function confirmUnload(event: BeforeUnloadEvent): void {
  event.preventDefault();
}
