import { expect, test } from "vitest";
import type { CopyRow } from "../api/replication";
import { lackingPrivilege } from "./copyModel";

const newest: CopyRow = { copy: "a", kind: "replica", node: "n2", origin: "job" };

test("a copy that may be the last one needs the right to destroy the VM", () => {
  const may = (...privileges: string[]) => privileges.includes("VM.Replicate");
  expect(lackingPrivilege("delete", newest, may)).toBeUndefined();
  expect(lackingPrivilege("delete", { ...newest, last: 1 }, may)).toBe("VM.Allocate");
});
