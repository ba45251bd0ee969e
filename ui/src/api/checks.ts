/** The requests for the check of a guest's service. */

import type { Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { guestPath, type GuestPlace } from "./paths";
import { on } from "./topics";

const pathOf = (guest: GuestPlace) => `/kvorum${guestPath(guest)}/check` as const;

/** Returns a guest's check with its last result, or null if the guest's node has no checks yet. */
export const useCheck = (guest: GuestPlace, enabled = true) =>
  useLive(["check", guest.node, guest.vmid], pathOf(guest), [on.guestState(guest.vmid), on.time], {
    missing: null,
    enabled,
  });

export const setCheck = (guest: GuestPlace, choice: Parameters) =>
  callAndRefresh("PUT", pathOf(guest), choice);
export const removeCheck = (guest: GuestPlace) => callAndRefresh("DELETE", pathOf(guest));
