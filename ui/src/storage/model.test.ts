import { expect, test } from "vitest";
import {
  uploadableTypes,
  findChecksum,
  fileName,
  kindOf,
  nameForKind,
  nameProblem,
  nameFromUrl,
  sortVolumes,
  storedName,
  unpackedName,
} from "./model";

const ALL = uploadableTypes("images,vztmpl,backup,iso,import");

test.each([
  ["debian-13.iso", "iso"],
  ["Windows.ISO", "iso"],
  ["debian.qcow2", "import"],
  ["old.ova", "import"],
  ["alpine.tar.xz", "vztmpl"],
  ["notes.txt", undefined],
])("%s is %s", (name, kind) => {
  expect(kindOf(name, ALL)).toBe(kind);
});

test("only the storage's content types count", () => {
  expect(ALL).toEqual(["iso", "import", "vztmpl"]);
  expect(kindOf("debian.iso", uploadableTypes("images,import"))).toBeUndefined();
});

test("a disk image gets the extension of its format", () => {
  expect(nameForKind("import", "noble-cloudimg.img")).toBe("noble-cloudimg.qcow2");
  expect(nameForKind("import", "disk.IMG", false)).toBe("disk.raw");
  expect(nameForKind("iso", "boot.img")).toBe("boot.img");
});

const SHA = "ab".repeat(32);
test.each([
  [SHA.toUpperCase(), "sha256"],
  [`sha256:${SHA}`, "sha256"],
  [`${SHA}  debian-13.iso`, "sha256"],
  [`SHA256 (debian.iso) = ${SHA}`, "sha256"],
  ["0".repeat(128), "sha512"],
  ["0".repeat(32), "md5"],
  ["0".repeat(33), undefined],
  ["none", undefined],
])("the checksum in %s", (text, algorithm) => {
  expect(findChecksum(text)?.["checksum-algorithm"]).toBe(algorithm);
  if (algorithm === "sha256") expect(findChecksum(text)?.checksum).toBe(SHA);
});

test("a compressed image is stored without its last ending, but a template keeps it", () => {
  expect(unpackedName("haos.qcow2.XZ")).toEqual({ name: "haos.qcow2", compression: "xz" });
  expect(unpackedName("debian.tar.zst")).toEqual({ name: "debian.tar.zst" });
});

test("file names are taken from URLs and volume ids", () => {
  expect(nameFromUrl("https://example.org/a/my%20disk.iso?x=1")).toBe("my disk.iso");
  expect(nameFromUrl("https://")).toBe("");
  expect(fileName("local:iso/debian.iso")).toBe("debian.iso");
  expect(fileName("local:100/vm-100-disk-0.qcow2")).toBe("100/vm-100-disk-0.qcow2");
});

test("uploaded files sort before guest disks", () => {
  const rows = [
    { volid: "l:1/d", content: "images" },
    { volid: "l:import/a", content: "import" },
    { volid: "l:iso/b", content: "iso" },
  ];
  expect(sortVolumes(rows).map(({ content }) => content)).toEqual(["iso", "import", "images"]);
});

test("a file is stored under a plain name", () => {
  expect(storedName("C:\\iso\\Größe (1) 😀.iso")).toBe("Gr__e__1___.iso");
});

test("a name that the server would refuse is detected before the upload", () => {
  const rows = [{ volid: "local:iso/my_disk.iso", content: "iso" }];
  expect(nameProblem("iso", "my disk.iso", rows)).toBe("taken");
  expect(nameProblem("iso", "other.iso", rows)).toBeUndefined();
  expect(nameProblem("import", "haos.qcow2.xz", rows)).toEqual({ ending: ".qcow2, .raw, .vmdk, .ova, .ovf" });
  expect(nameProblem("iso", "", rows)).toEqual({ ending: ".iso, .img" });
});
