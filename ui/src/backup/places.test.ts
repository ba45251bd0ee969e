import { expect, it } from "vitest";
import type { BackupJob } from "../api/backupJobs";
import type { StorageRow } from "../api/guest";
import type { Guest } from "../tree/model";
import { copyOptions, furtherPlaces, isOnEachNode, usualStorage } from "./places";

const guest = { vmid: 100, node: "n1", resource: {} } as Guest;
const row = (storage: string, shared: 0 | 1, active: 0 | 1 = 1) =>
  ({ storage, shared, active, content: "backup" }) as StorageRow;
const rows = [row("local", 0), row("dead", 1, 0), row("nas", 1), row("usb", 0)];

it("a backup goes to the storage of the guest's job, or else to a shared one that answers", () => {
  expect(usualStorage(guest, rows, [{ id: "a", enabled: 1, vmid: "100", storage: "usb" }])).toBe("usb");
  expect(usualStorage(guest, rows, [{ id: "a", enabled: 1, vmid: "101", storage: "usb" }])).toBe("nas");
  expect(usualStorage(guest, rows, [{ id: "a", enabled: 0, vmid: "100", storage: "usb" }])).toBe("nas");
  expect(usualStorage(guest, rows.slice(0, 2), [])).toBe("local");
  expect(usualStorage(guest, [], [])).toBe("");
});

const plain: BackupJob = { id: "a", enabled: 1, all: 1, storage: "nas" };
const copies = { "second-node": "auto", "offsite-storage": "s3" };
const copying: BackupJob = { id: "b", enabled: 1, all: 1, storage: "local", ...copies };
const mayAll = () => true;

it("a backup by hand goes to the places of the job that has the most, and prunes in none", () => {
  const jobs = [plain, { ...copying, "prune-backups": "keep-last=1" }];
  expect(usualStorage(guest, rows, jobs)).toBe("local");
  expect(copyOptions(furtherPlaces(guest, "local", jobs, mayAll))).toEqual({ ...copies, remove: 0 });
});

it("a backup is not copied where no job of its guest and storage would copy it", () => {
  for (const job of [plain, { ...copying, enabled: 0 as const }, { ...copying, exclude: "100" }])
    expect(copyOptions(furtherPlaces(guest, "local", [job], mayAll))).toEqual({});
  expect(furtherPlaces(guest, "usb", [copying], mayAll)).toEqual({});
});

it("a place that the user may not write to is left out", () => {
  const may = (path: string) => path !== "/storage/s3";
  expect(furtherPlaces(guest, "local", [copying], may)).toEqual({ "second-node": "auto" });
  const second = { ...copying, "second-storage": "s3", "offsite-storage": undefined };
  expect(furtherPlaces(guest, "local", [second], may)).toEqual({});
});

it.each([
  [{ type: "dir" }, true],
  [{ type: "dir", shared: 1 }, false],
  [{ type: "nfs" }, false],
  [{ type: "restic", repository: "/srv/restic" }, true],
  [{ type: "restic", repository: "/mnt/nas", shared: 1 }, false],
  [{ type: "restic", repository: "s3:host/bucket" }, false],
] as const)("another node can keep a copy on %o: %s", (entry, can) => expect(isOnEachNode(entry)).toBe(can));
