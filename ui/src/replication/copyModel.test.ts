import { expect, test } from "vitest";
import type { CopyRow } from "../api/replication";
import { actionsOf, lackingPrivilege, suspects } from "./copyModel";

const primary: CopyRow = { kind: "primary", node: "n1", origin: "primary", primary: 1 };
const newest: CopyRow = { copy: "a", kind: "replica", node: "n2", origin: "job" };
const offline = (node: string): CopyRow => ({ kind: "unknown", node });

test("neither the primary nor a job's newest restore point can be deleted", () => {
  expect(actionsOf(primary)).toEqual([]);
  expect(actionsOf({ ...primary, copy: "disks", kind: "disks" })).toEqual(["start", "clone"]);
  expect(actionsOf(newest)).toEqual(["start", "clone"]);
  expect(actionsOf({ ...newest, origin: "former-job" })).toEqual(["start", "clone", "delete"]);
});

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
