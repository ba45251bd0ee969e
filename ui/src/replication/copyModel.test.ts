import { expect, test } from "vitest";
import type { CopyRow } from "../api/replication";
import { lackingPrivilege, suspects } from "./copyModel";

const primary: CopyRow = { kind: "primary", node: "n1", origin: "primary", primary: 1 };
const newest: CopyRow = { copy: "a", kind: "replica", node: "n2", origin: "job" };
const offline = (node: string): CopyRow => ({ kind: "unknown", node });

test("a copy that may be the last one needs the right to destroy the VM", () => {
  const may = (...privileges: string[]) => privileges.includes("VM.Replicate");
  expect(lackingPrivilege("delete", newest, may)).toBeUndefined();
  expect(lackingPrivilege("delete", { ...newest, last: 1 }, may)).toBe("VM.Allocate");
});

test("offline nodes need a confirmation only if the VM's node lacks the disks or is one of them", () => {
  expect(suspects([primary, offline("n3")], "n1")).toEqual([]);
  expect(suspects([primary, offline("n1"), offline("n3")], "n1")).toEqual(["n1", "n3"]);
  expect(suspects([primary, offline("n1")], "n2")).toEqual(["n1"]);
});
