/** Chooses the keyboard layout with which a text is typed into a VM's display. */

import { useState } from "react";
import { useOptions } from "../api/settings";
import type { GuestConfig } from "../api/types";
import { keyboardOf, layoutsFor } from "./layouts";

/** `name` and `keyboard` are undefined if the page does not know the layout that the VM's `setting` names. */
export function useLayout(vmid: number, config: GuestConfig) {
  const storageKey = `kvorum.keyboard.${vmid}`;
  const [chosen, setChosen] = useState(() => localStorage.getItem(storageKey));
  const ofCluster = useOptions().data?.keyboard;
  const setting = config.keyboard === undefined ? undefined : String(config.keyboard);
  const names = layoutsFor(setting);
  const name = names.find((each) => each === chosen) ?? names.find((each) => each === ofCluster) ?? names[0];
  const choose = (next: string) => {
    localStorage.setItem(storageKey, next);
    setChosen(next);
  };
  const keyboard = name && keyboardOf(name, String(config.ostype).startsWith("w"));
  return { setting, names, name, keyboard, choose };
}

export type Layout = ReturnType<typeof useLayout>;
