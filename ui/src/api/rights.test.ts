import { expect, test } from "vitest";
import { privilegeChecker, isGrantedWithin, type Granted } from "./rights";

const FEW: Granted = { "/vms/100": { "VM.Audit": 1, "VM.Console": 0 } };
const AUDITOR: Granted = {
  "/": { "Sys.Audit": 1 },
  "/vms": { "VM.Audit": 1 },
  "/vms/102": { "VM.PowerMgmt": 0 },
};

test.each([
  [FEW, "/vms/100", "VM.Audit", true],
  [FEW, "/vms/100", "VM.Console", true],
  [FEW, "/vms/100", "VM.PowerMgmt", false],
  [FEW, "/vms/101", "VM.Audit", false],
  [FEW, "/", "Sys.Audit", false],
  [AUDITOR, "/nodes/n1", "Sys.Audit", true],
  [AUDITOR, "/vms/101", "VM.Audit", true],
  [AUDITOR, "/vms/101", "VM.PowerMgmt", false],
  [AUDITOR, "/vms/102", "VM.PowerMgmt", true],
  [AUDITOR, "/vms/102", "VM.Audit", false],
  [{ "/": { "VM.Audit": 1 }, "/vms": { "VM.Console": 0 } }, "/vms/7", "VM.Audit", true],
] as const)("%j at %s: %s is %s", (granted, path, privilege, allowed) => {
  expect(privilegeChecker(granted)(path, privilege)).toBe(allowed);
});

test("if the privileges are unknown, the page allows everything and the server decides", () => {
  expect(privilegeChecker(null)("/vms/100", "VM.Allocate")).toBe(true);
  expect(privilegeChecker(undefined)("/vms/100", "VM.Allocate")).toBe(true);
});

test("a right may be held on a single guest", () => {
  expect(isGrantedWithin(FEW, "/vms", "VM.Console")).toBe(true);
  expect(isGrantedWithin(FEW, "/vms", "VM.Allocate")).toBe(false);
});
