import { expect, test } from "vitest";
import { diskValue } from "../hardware/disk";
import {
  generalProblems,
  stepProblem,
  settingsOf,
  stepOf,
  withDrivers,
  withSystem,
  type Draft,
} from "./model";

const DRAFT: Draft = {
  node: "pve",
  vmid: "103",
  name: "",
  onboot: false,
  ostype: "l26",
  cd: "",
  drivers: "",
  agent: true,
  serial: false,
  disks: [{ file: "", storage: "local", gib: "8", format: "", options: { ssd: "1" } }],
  cpu: { sockets: "1", cores: "2", type: "", limit: "" },
  memory: "2048",
  balloon: "",
  nic: { model: "virtio", mac: "", options: { bridge: "vmbr0" } },
};
const parametersOf = (draft: Partial<Draft>) =>
  Object.fromEntries(
    Object.entries(
      settingsOf(
        { ...DRAFT, ...draft },
        ({ storage, gib }) => `${storage}:${gib}`,
        (volume) => `${volume},media=cdrom`,
      ),
    ).filter(([, value]) => value !== undefined),
  );

test("a draft is converted to API parameters", () => {
  expect(parametersOf({})).toEqual({
    vmid: "103",
    onboot: 0,
    ostype: "l26",
    agent: 1,
    scsihw: "virtio-scsi-single",
    scsi0: "local:8",
    sockets: "1",
    cores: "2",
    memory: "2048",
    net0: "virtio,bridge=vmbr0",
  });
});

test.each<[string, Partial<Draft>]>([
  ["an image", { cd: "local:iso/x.iso" }],
  ["no disk", { disks: [] }],
  ["no disk and no card", { disks: [], nic: undefined }],
])("the server chooses the boot order of a guest with %s", (_, draft) =>
  expect(parametersOf(draft)).not.toHaveProperty("boot"),
);

const image = "local:import/a.qcow2";
test.each<[string, Partial<Draft>, string]>([
  ["a CD", { cd: "local:iso/x.iso" }, "order=scsi1;ide2;net0"],
  ["no card", { nic: undefined }, "order=scsi1"],
])("a guest with %s boots from the imported disk behind an empty one", (_, draft, order) => {
  const disks = [...DRAFT.disks, ...DRAFT.disks.map((disk) => ({ ...disk, image }))];
  expect(parametersOf({ ...draft, disks }).boot).toBe(order);
  expect(parametersOf({ ...draft, disks: disks.reverse() })).not.toHaveProperty("boot");
});

test("Windows gets SATA and an E1000 card unless it has the VirtIO driver CD", () => {
  const draft = withSystem(DRAFT, "win10");
  expect(parametersOf(draft)).toMatchObject({ sata0: "local:8", net0: "e1000,bridge=vmbr0" });
  const drivers = "local:iso/virtio-win.iso";
  const withVirtio = withDrivers(draft, drivers);
  expect(parametersOf(withVirtio)).toMatchObject({
    scsi0: "local:8",
    net0: "virtio,bridge=vmbr0",
    ide0: "local:iso/virtio-win.iso,media=cdrom",
  });
  expect(parametersOf(withSystem(withVirtio, "l26"))).toEqual(parametersOf({}));
});

test("a disk from an image may have any size", () => {
  const disk = {
    file: "",
    storage: "local",
    gib: "",
    format: "qcow2",
    image: "local:import/a.qcow2",
    options: {},
  };
  expect(diskValue(disk)).toBe("local:0,import-from=local:import/a.qcow2,format=qcow2");
  expect(stepProblem("disks", { ...DRAFT, disks: [disk] })).toBeUndefined();
});

test("Windows 11 gets what it needs to install", () => {
  const draft = { ...DRAFT, ...withSystem(DRAFT, "win11") };
  expect(draft.disks[0]?.gib).toBe("64");
  expect(parametersOf(draft)).toMatchObject({
    bios: "ovmf",
    machine: "q35",
    efidisk0: "local:1,efitype=4m,pre-enrolled-keys=1",
    tpmstate0: "local:1,version=v2.0",
    memory: "4096",
  });
  expect(withSystem({ ...DRAFT, memory: "8192" }, "win11").memory).toBe("8192");
  expect(parametersOf({ ...draft, disks: [] })).not.toHaveProperty("efidisk0");
});

test.each([
  ["vmid", "general"],
  ["ide2", "system"],
  ["scsi1", "disks"],
  ["scsihw", "disks"],
  ["cores", "cpu"],
  ["balloon", "memory"],
  ["net0", "network"],
  ["args", "confirm"],
])("%s belongs to the step %s", (parameter, step) => expect(stepOf(parameter)).toBe(step));

test("each step reports its missing or invalid field", () => {
  expect(stepProblem("general", { ...DRAFT, vmid: "" })).toBe("vmid");
  expect(
    stepProblem("disks", { ...DRAFT, disks: [{ file: "", storage: "", gib: "8", format: "", options: {} }] }),
  ).toBe("storage");
  expect(stepProblem("memory", { ...DRAFT, memory: "much" })).toBe("memory");
  expect(stepProblem("confirm", DRAFT)).toBeUndefined();
});

test.each([
  ["web-1.example.org", {}],
  ["", {}],
  ["x".repeat(63), {}],
  ["x".repeat(64), { name: "form" }],
  ["Größe", { name: "form" }],
  ["a_b", { name: "form" }],
  ["a..b", { name: "form" }],
  ["-a", { name: "form" }],
])("the name %s", (name, problems) => {
  expect(generalProblems({ vmid: "103", name }, [])).toEqual(problems);
});

test("an id that the server would refuse is named in the first step", () => {
  expect(generalProblems({ vmid: "99", name: "" }, [])).toEqual({ vmid: "range" });
  expect(generalProblems({ vmid: "103", name: "" }, [100, 103])).toEqual({ vmid: "taken" });
  expect(stepProblem("general", DRAFT, [103])).toBe("vmid");
  expect(stepProblem("general", { ...DRAFT, name: "a b" })).toBe("name");
});
