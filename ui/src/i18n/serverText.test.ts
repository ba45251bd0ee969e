import { expect, test } from "vitest";
import { en } from "./en";
import { forPage, hasInternals } from "./serverText";

const PAGE = import.meta.glob<string>(["./*.ts", "../**/*.tsx", "!./serverText*", "!./*.test.ts"], {
  query: "?raw",
  import: "default",
  eager: true,
});
const SERVER = import.meta.glob<string>(
  ["../../../src/kvorum/**/*problems.py", "../../../src/kvorum/problems/**/*.py"],
  { query: "?raw", import: "default", eager: true },
);

test("no text of the page names a command, an option or an id for which it has a control", () => {
  const lines = Object.values(PAGE).flatMap((source) => source.split("\n"));
  const texts = lines.filter((line) => !/^\s*(\/?\*|\/\/)/.test(line) && /["`][^"`]*\w \w/.test(line));
  expect(texts.length).toBeGreaterThan(1000);
  expect(texts.filter(hasInternals)).toEqual([]);
});

test("a problem whose remedy is such a command has the page's own remedy", () => {
  const problems = Object.values(SERVER).flatMap((source) => [
    ...source.replace(/"\n\s*f?"/g, "").matchAll(/Problem\(\n\s*(?:code=)?"([a-z-]+)",([^]*?)\n\s*\)/g),
  ]);
  expect(problems.length).toBeGreaterThan(40);
  const raw = problems.filter(
    ([, code = "", fields = ""]) =>
      !en.problemTexts[code]?.split("|")[1] &&
      [...fields.matchAll(/"([^"\n]* [^"\n]*)"/g)].some(([, text = ""]) => hasInternals(forPage(text))),
  );
  expect(raw.map(([, code]) => code)).toEqual([]);
});

test.each([
  ["Take it out (qm set 100 --ide2 none,media=cdrom).", "Take it out."],
  ["ct:101 has no replica. See 'pvesr status' on n1.", "CT 101 has no replica."],
  ["n2 has no KVM; see 'pvenode problems' there.", "n2 has no KVM."],
  ["Change the setting with 'qm set 100'.", "Change the setting."],
  ["Delete files, or run: pct resize 101 rootfs +4G", "Delete files"],
  ["Eject it: qm set 100 --ide2 none. Its disk is lost.", "Eject it. Its disk is lost."],
  ["It is slow; run 'qm reboot 100'", "It is slow; reboot the guest"],
  ["Remove replicate=0 from it, or move it.", "Replicate it, or move it."],
])("%s", (text, shown) => expect(forPage(text)).toBe(shown));

test.each([
  "The secrets are on every disk. Run 'pvenode acme cert revoke' on each node.",
  "The cards change. Before the first start, run 'qm set 100 --machine q35'.",
  "HA could reset n1; run 'ha-manager crm-command disarm-ha freeze', and wait for 'ha-manager status'",
  "n1 waits; see 'ha-manager status', and continue the update.",
  "It is stopped. Run 'pve-firewall start'.",
  "'vm:100/vm-100-disk-0.raw' is missing.",
])("%s stays", (text) => expect(forPage(text)).toBe(text));
