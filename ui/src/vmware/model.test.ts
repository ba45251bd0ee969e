import { expect, test } from "vitest";
import type { ImportPlan } from "../api/imports";
import { fieldOf, freeIds, importParameters, virtioStep } from "./model";

const PLAN: ImportPlan = {
  settings: {},
  disks: [
    { key: "sata0", slot: "scsi0:0", datastore: "ssd, new", size: 1 },
    { key: "sata1", slot: "scsi0:1", datastore: "hdd", size: 1 },
  ],
  cards: [{ key: "net0", model: "e1000e", network: "a=b, c" }],
  findings: [],
};

test("each datastore and network gets what the form says", () => {
  const form = {
    [fieldOf("storage", "ssd, new")]: "fast",
    [fieldOf("storage", "hdd")]: "slow",
    [fieldOf("bridge", "a=b, c")]: "vmbr1",
    [fieldOf("vlan", "a=b, c")]: "20",
    keepMacs: "1",
  };
  const formatOn = (storage: string) => (storage === "slow" ? "qcow2" : "");
  expect(importParameters("esx:a.vmx", PLAN, form, formatOn)).toEqual({
    manifest: "esx:a.vmx",
    storage: "fast",
    "format-map": "slow=qcow2",
    "storage-map": "scsi0:1=slow",
    "bridge-map": "a%3Db%2C%20c=vmbr1:20",
  });
  expect(importParameters("esx:a.vmx", PLAN, { ...form, keepMacs: "0" }, formatOn).unique).toBe("1");
  const uniform = importParameters("esx:a.vmx", PLAN, form, () => "qcow2");
  expect([uniform.format, uniform["format-map"]]).toEqual(["qcow2", undefined]);
});

test("the ids skip those of existing guests", () => {
  expect(freeIds(100, 3, [101, 103])).toEqual([100, 102, 104]);
});

test("only Windows with a disk on SATA or IDE is led to virtio", () => {
  expect(virtioStep({ ostype: "win11", sata0: "a:b" })).toBe("prepare");
  expect(virtioStep({ ostype: "win11", sata0: "a:b", scsi30: "a:c,serial=virtio-helper" })).toBe("switch");
  expect(virtioStep({ ostype: "win11", scsi0: "a:b", ide2: "none,media=cdrom" })).toBeUndefined();
  expect(virtioStep({ ostype: "l26", sata0: "a:b" })).toBeUndefined();
});
