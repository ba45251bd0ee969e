/** Uploads files from the browser to storages. An upload continues when the user switches to another view. */

import { useSyncExternalStore } from "react";
import { words } from "../i18n/current";
import { csrfHeaders, refusalIn } from "./client";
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
  failure?: string;
}

export interface FileForm {
  content: string;
  name: string;
  file: File;
  /** The checksum and its algorithm. */
  more: Readonly<Record<string, string>>;
}

let uploads: readonly Upload[] = [];
let number = 0;
const running = new Map<number, XMLHttpRequest>();
/** For each upload, the function that starts it again. */
const repeats = new Map<number, () => void>();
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
export function beginUpload(node: string, storage: string, chosen: FileForm, onTask: (upid: string) => void): void {
  const id = ++number;
  const form = new FormData();
  for (const [name, value] of Object.entries({ content: chosen.content, ...chosen.more })) form.append(name, value);
  form.append("filename", chosen.file, chosen.name); // The file comes last, because the server needs the other fields first.
  const request = new XMLHttpRequest(); // fetch can't report an upload's progress.
  request.open("POST", `/api2/json${nodePath(node)}/storage/${encodeURIComponent(storage)}/upload`);
  for (const [name, value] of Object.entries(csrfHeaders())) request.setRequestHeader(name, value);
  request.upload.onprogress = ({ loaded, total }) => change(id, { share: total > 0 ? loaded / total : 0 });
  request.onerror = () => fail(words().errors.silent);
  request.onload = () => {
    const answer = refusalIn(request.status, request.statusText, request.responseText);
    if (answer.failure !== undefined) { fail(answer.failure); return; }
    end(id);
    onTask(String(answer.data));
    void refreshAll();
  };
  const fail = (failure: string) => {
    running.delete(id);
    change(id, { failure });
    watchLeaving();
  };
  running.set(id, request);
  repeats.set(id, () => beginUpload(node, storage, chosen, onTask));
  become([...uploads, { id, node, storage, name: chosen.name, share: 0 }]);
  watchLeaving();
  request.send(form);
}

/** Repeats a failed upload from the beginning. */
export function repeatUpload(id: number): void {
  const repeat = repeats.get(id);
  endUpload(id);
  repeat?.();
}

/** Stops an upload, or removes a failed one from the list. The server keeps no incomplete file. */
export function endUpload(id: number): void {
  running.get(id)?.abort();
  end(id);
}

function end(id: number): void {
  running.delete(id);
  repeats.delete(id);
  become(uploads.filter((each) => each.id !== id));
  watchLeaving();
}

function change(id: number, part: Partial<Upload>): void {
  become(uploads.map((each) => (each.id === id ? { ...each, ...part } : each)));
}

function become(next: readonly Upload[]): void {
  uploads = next;
  for (const listener of listeners) listener();
}

/** Makes the browser ask for confirmation if the user leaves the page during an upload. */
function watchLeaving(): void {
  window.removeEventListener("beforeunload", ask);
  if (running.size > 0) window.addEventListener("beforeunload", ask);
}

function ask(event: BeforeUnloadEvent): void {
  event.preventDefault();
}
