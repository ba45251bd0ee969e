/**
 * Icons for nodes, guests and storages.
 * Each icon also gives its state as text, for tooltips and screen readers.
 */

import CubeIcon from "@patternfly/react-icons/dist/esm/icons/cube-icon";
import DesktopIcon from "@patternfly/react-icons/dist/esm/icons/desktop-icon";
import LockIcon from "@patternfly/react-icons/dist/esm/icons/lock-icon";
import WrenchIcon from "@patternfly/react-icons/dist/esm/icons/wrench-icon";
import DatabaseIcon from "@patternfly/react-icons/dist/esm/icons/database-icon";
import ServerIcon from "@patternfly/react-icons/dist/esm/icons/server-icon";
import type { Dictionary } from "../i18n/en";
import { useText } from "../i18n/text";
import {
  isHibernated,
  isMoving,
  isPausedByHa,
  isVm,
  shownNodeState,
  shownState,
  storageState,
  type Guest,
  type Node,
  type Storage,
} from "./model";

export function NodeIcon({ node }: { node: Node }) {
  const t = useText();
  const state = shownNodeState(node);
  return (
    <span className="kv-icon" data-state={state} title={t.state[state]}>
      {state === "maintenance" ? <WrenchIcon /> : <ServerIcon />}
      <span className="kv-dot" />
      <span className="kv-sr">{t.state[state]}</span>
    </span>
  );
}

/** Shows a node's state as a coloured label. */
export function NodeStateText({ node }: { node: Node }) {
  const t = useText();
  const state = shownNodeState(node);
  return <StateText state={state} text={t.state[state]} />;
}

export function GuestIcon({ guest }: { guest: Guest }) {
  const t = useText();
  const text = isVm(guest) ? guestState(guest, t) : `${t.guestTypes.lxc}, ${guestState(guest, t)}`;
  return (
    <span className="kv-icon" data-state={shownState(guest)} title={text}>
      {isVm(guest) ? <DesktopIcon /> : <CubeIcon />}
      {guest.lock ? <LockIcon className="kv-lock" /> : <span className="kv-dot" />}
      <span className="kv-sr">{text}</span>
    </span>
  );
}

export function StorageIcon({ storage }: { storage: Storage }) {
  const t = useText();
  const state = storageState(storage);
  const text = t.state[state];
  return (
    <span className="kv-icon" data-state={state} title={text}>
      <DatabaseIcon />
      {!storage.available && <span className="kv-dot" />}
      <span className="kv-sr">{text}</span>
    </span>
  );
}

/**
 * Returns a guest's state in words. For a locked guest, it names the lock instead, except during a backup.
 * `backedUp` is the backup's progress from 0 to 1.
 */
export function guestState(guest: Guest, t: Dictionary, backedUp?: number): string {
  if (guest.state === "starting") return t.outage.starting(guest.node);
  if (isMoving(guest)) return t.state.moving;
  if (isPausedByHa(guest)) return t.state.pausedByHa;
  if (isHibernated(guest)) return t.state.hibernated;
  if (guest.lock === "backup") {
    const text = t.state.inBackup(t.state[shownState(guest)]);
    return backedUp === undefined ? text : `${text} ${Math.floor(backedUp * 100)} %`;
  }
  return guest.lock ? t.state.locked(guest.lock) : t.state[shownState(guest)];
}

/** Shows a state as a coloured label. */
export function StateText({ state, text }: { state: string; text: string }) {
  return (
    <span className="kv-state" data-state={state}>
      {text}
    </span>
  );
}
