import { expect, it } from "vitest";
import type { StorageRow } from "../api/guest";
import type { Guest } from "../tree/model";
import { usualStorage } from "./places";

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
