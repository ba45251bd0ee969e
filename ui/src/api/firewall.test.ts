import { beforeEach, expect, test, vi } from "vitest";
import { ApiError } from "./client";
import { switchCard } from "./firewall";

const send = vi.hoisted(() => vi.fn());
vi.mock("../i18n/current", () => ({ words: () => ({}) }));
vi.mock("./client", async (original) => ({ ...(await original<object>()), call: send }));
vi.mock("./live", () => ({
  readConfig: () => Promise.resolve({ net0: "virtio,bridge=vmbr0", digest: "a" }),
  refreshAll: vi.fn(),
  reread: vi.fn(),
}));

const GUEST = { type: "qemu", node: "n1", vmid: 100 } as const;
const PATH = "/nodes/n1/qemu/100/config";
const CHANGE = { net0: "virtio,bridge=vmbr0,firewall=1", digest: "a" };
const refusal = (fields: Record<string, string>) => new ApiError(400, { message: "refused", fields });

beforeEach(() => {
  send.mockReset();
});

test("the server is asked to take back a refused switch, and nothing more is written", async () => {
  send.mockRejectedValueOnce(refusal({ net0: "no filter" }));
  await expect(switchCard(GUEST, "net0", true)).rejects.toThrow("no filter");
  expect(send.mock.calls).toEqual([["PUT", PATH, { ...CHANGE, "kvorum-revert-failed": 1 }]]);
});
