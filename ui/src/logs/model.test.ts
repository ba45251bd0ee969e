import { expect, test } from "vitest";
import { en } from "../i18n/en";
import { enAdmin } from "../i18n/enAdmin";
import { readable } from "./model";

const UPID = "UPID:n1:00005264:458D6500:6B30E35E:qmstart:100:root@pam:";

test.each<[string, Record<string, string>, string]>([
  ["task-started", { upid: UPID }, "Started: Start VM 100"],
  ["task-ended", { upid: UPID, status: "no space left" }, "Ended: Start VM 100 (no space left)"],
  ["logged-in", { user: "anna@pve" }, "anna@pve logged in"],
  ["fence-begin", { node: "n2" }, "Node n2 was lost."],
  ["task-ended", { upid: "UPID:broken" }, "the message"],
  ["of-a-later-version", {}, "the message"],
])("%s with %j reads %j", (code, values, text) => {
  expect(readable({ msg: "the message", cause: { code, values } }, en, enAdmin)).toBe(text);
});
