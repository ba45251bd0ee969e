import { expect, it } from "vitest";
import { isOnEachNode } from "./places";

it.each([
  [{ type: "dir" }, true],
  [{ type: "dir", shared: 1 }, false],
  [{ type: "nfs" }, false],
  [{ type: "restic", repository: "/srv/restic" }, true],
  [{ type: "restic", repository: "/mnt/nas", shared: 1 }, false],
  [{ type: "restic", repository: "s3:host/bucket" }, false],
] as const)("another node can keep a copy on %o: %s", (entry, can) => expect(isOnEachNode(entry)).toBe(can));
