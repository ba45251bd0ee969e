import { expect, test } from "vitest";
import { applianceSettings } from "./appliance";

const appliance = {
  "create-args": { name: "web", bios: "ovmf", memory: 1024 },
  disks: { scsi0: "local:import/web.ova/disk.vmdk" },
  net: { net0: { model: "vmxnet3", macaddr: "00:50:56:00:00:01" } },
  warnings: [],
};

test.each([
  [{ bridge: "vmbr0", keepMacs: "1" }, "vmxnet3=00:50:56:00:00:01,bridge=vmbr0"],
  [{ bridge: "vmbr0", keepMacs: "0" }, "vmxnet3,bridge=vmbr0"],
  [{ bridge: "" }, undefined],
])("%j gives the network card %j", (form, net0) => {
  expect(
    applianceSettings(appliance, { vmid: "100", name: "shop", storage: "tank", ...form }, "qcow2"),
  ).toEqual({
    vmid: "100",
    name: "shop",
    bios: "ovmf",
    memory: 1024,
    scsi0: "tank:0,import-from=local:import/web.ova/disk.vmdk,format=qcow2,discard=on",
    efidisk0: "tank:1,efitype=4m,format=qcow2",
    net0,
  });
});
