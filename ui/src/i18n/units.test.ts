import { expect, test } from "vitest";
import { bytes, dateAndTime, decimal, duration, percent } from "./units";

test.each([
  [0, "0 B"],
  [1023, "1,023 B"],
  [1536, "1.5 KiB"],
  [2 * 1024 ** 3, "2 GiB"],
  [123.4 * 1024 ** 2, "123 MiB"],
])("%d bytes", (count, text) => expect(bytes(count, "en")).toBe(text));

test("German commas", () => {
  expect(bytes(1536, "de")).toBe("1,5 KiB");
  expect(percent(0.034, "de")).toBe("3,4 %");
  expect(decimal(0.8, 2, "de")).toBe("0,80");
});

test("a date has its year, and its time has no seconds", () => {
  const seconds = new Date(2026, 2, 13, 21, 0, 4).getTime() / 1000;
  expect(dateAndTime(seconds, "de")).toBe("13.03.2026, 21:00");
});

test.each([
  [6, "6s"],
  [306, "5m 06s"],
  [14_700, "4h 05m"],
  [273_600, "3d 4h"],
  [-1, "0s"],
])("%d seconds", (seconds, text) => expect(duration(seconds)).toBe(text));
