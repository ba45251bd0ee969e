import { expect, test } from "vitest";
import { en } from "../i18n/en";
import { enAdmin } from "../i18n/enAdmin";
import { readable } from "./model";

const UPID = "UPID:n1:00005264:458D6500:6B30E35E:qmstart:100:root@pam:";

test.each([
  [`starting task ${UPID}`, "Started: Start VM 100"],
  [`end task ${UPID} no space left`, "Ended: Start VM 100 (no space left)"],
  ["successful auth for user 'anna@pve'", "anna@pve logged in"],
  ["end task UPID:broken", "end task UPID:broken"],
  ["something else", "something else"],
])("%j reads %j", (message, text) => {
  expect(readable(message, en, enAdmin)).toBe(text);
});
