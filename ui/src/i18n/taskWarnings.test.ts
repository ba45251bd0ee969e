import { expect, test } from "vitest";
import { taskWarningText } from "./errors";

test("a warning of HA gets the sentence of its code", () => {
  const text = "If n1.lan fails, vm:100 can't start on another node. A reason. Another one.";
  expect(taskWarningText(text, "de")).toBe(
    "Fällt n1.lan aus, kann VM 100 auf keinem anderen Knoten starten. Grund: A reason. Another one.",
  );
});

test("other common warnings are translated, and unknown ones stay", () => {
  const text = "HA is disarmed, so VM 100 starts only when HA is armed";
  expect(taskWarningText(text, "de")).toContain("VM 100 startet erst");
  expect(taskWarningText(text, "en")).toBe(text);
  expect(taskWarningText("something (new)", "de")).toBe("something (new)");
});
