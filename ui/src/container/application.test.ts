import { expect, test } from "vitest";
import type { Forward } from "../api/networks";
import { linkOf } from "../datacenter/guests";
import { lastLines, launchOf, placeOf } from "./application";

test("pasted lines become variables and volumes", () => {
  const values = {
    image: "docker pull nginx",
    env: "# a note\r\nA=1\r\n\r\nB=a b",
    volume: " /data\n",
    args: "",
  };
  expect(launchOf(values)).toMatchObject({
    image: "nginx",
    env: "A=1\0B=a b",
    volume: ["/data"],
    publish: [],
  });
  expect(launchOf(values)).not.toHaveProperty("args");
});

test.each([
  ['TZ="Europe/Berlin"', "TZ=Europe/Berlin"],
  ["PUID=1000 # me", "PUID=1000"],
  ["A= # none", "A="],
  ["A=pass#word", "A=pass#word"],
  ['A="a # b" # c', "A=a # b"],
  ["export A = 'it\\'s \\t'", "A=it's \\t"],
  ['A="{\\"b\\": 1}"', 'A={"b": 1}'],
  ['A={"b": "c"}', 'A={"b": "c"}'],
  ['A="open', 'A="open'],
])("the variable %s is read as Compose reads it", (env, expected) => {
  expect(launchOf({ image: "nginx", env }).env).toBe(expected);
});

test("only a web server's port gets a link", () => {
  expect(placeOf("80/tcp", "192.0.2.1", 8080).url).toBe("http://192.0.2.1:8080/");
  expect(placeOf("8443/tcp", "2001:db8::1").url).toBe("https://[2001:db8::1]:8443/");
  expect(placeOf("5432/tcp", "192.0.2.1")).toEqual({ text: "192.0.2.1:5432" });
});

test.each([22, 80, 443, 2283, 3389, 5432, 9443])("the overview and the summary agree on port %d", (port) => {
  const forward = { protocol: "tcp", reach: "192.0.2.1", port: 81, "to-port": port } as Forward;
  expect(linkOf(forward, "").href).toBe(placeOf(`${port}/tcp`, "192.0.2.1", 81).url);
});

test("a crash quotes only its own run", () => {
  expect(lastLines("old\n-- new start --\na\nb\nc\n", 2)).toBe("b\nc");
});
