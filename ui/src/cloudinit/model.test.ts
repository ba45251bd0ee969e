import { describe, expect, it } from "vitest";
import {
  isOutdated,
  summarizeKeys,
  printAddresses,
  printKeys,
  readAddresses,
  readKeys,
  rowsOf,
} from "./model";

const KEY = "ssh-ed25519 AAAAC3Nz anna@laptop";

describe("rows", () => {
  it("list the common settings, then the addresses of each network card", () => {
    const rows = rowsOf({ net1: "virtio", net0: "virtio", ciuser: "anna" }, []);
    expect(rows.map(({ key }) => key).slice(-2)).toEqual(["ipconfig0", "ipconfig1"]);
    expect(rows[0]).toEqual({ key: "ciuser", value: "anna", pending: undefined, deleted: false });
  });

  it("show the drive's current and pending values", () => {
    const drive = [
      { key: "ciuser", value: "anna", pending: "bob" },
      { key: "nameserver", value: "192.0.2.1", delete: 1 as const },
    ];
    const rows = rowsOf({ ciuser: "bob" }, drive);
    expect(rows.find(({ key }) => key === "ciuser")).toMatchObject({ value: "anna", pending: "bob" });
    expect(rows.find(({ key }) => key === "nameserver")).toMatchObject({ value: "192.0.2.1", deleted: true });
    expect([isOutdated(drive), isOutdated([{ key: "ciuser", value: "bob" }])]).toEqual([true, false]);
  });
});

it("SSH keys are percent-encoded", () => {
  const encoded = printKeys(`${KEY}\n\n  ssh-rsa AAAAB3 \n`);
  expect(encoded).toBe("ssh-ed25519%20AAAAC3Nz%20anna%40laptop%0Assh-rsa%20AAAAB3");
  expect(readKeys(encoded)).toBe(`${KEY}\nssh-rsa AAAAB3`);
  expect(summarizeKeys(encoded)).toBe("anna@laptop, ssh-rsa");
});

it.each(["ip=dhcp,ip6=auto", "ip=192.0.2.5/24,gw=192.0.2.1", "ip6=2001:db8::5/64,gw6=2001:db8::1", ""])(
  "addresses survive reading and printing: %s",
  (text) => {
    expect(printAddresses(readAddresses(text))).toBe(text);
  },
);
