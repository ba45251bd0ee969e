/** The context menus of guests and nodes. A right click or a long press in the tree opens them. */

import { useEffect, useRef, type ReactNode } from "react";
import { Menu, MenuContent, MenuItem, MenuList } from "@patternfly/react-core";
import { choicesFor } from "../guest/choices";
import { useGuestActions } from "../guest/GuestActions";
import { useRefusal } from "../guest/refusal";
import { useText } from "../i18n/text";
import { useBeginNodeAction, useNodeChoices } from "../node/NodeActions";
import type { Cluster, Guest, Node } from "./model";

/** The key of the row whose menu is open, and the place of the click. */
export interface MenuAnchor {
  key: string;
  x: number;
  y: number;
}

interface Props {
  anchor: MenuAnchor;
  cluster: Cluster;
  onClose: () => void;
}

const WIDTH_PX = 200;
const ITEM_PX = 42;

export function GuestMenu({ guest, cluster, ...frame }: Props & { guest: Guest }) {
  const t = useText();
  const { begin } = useGuestActions();
  const refusal = useRefusal(guest, cluster);
  return (
    <Frame name={guest.name} {...frame}>
      {choicesFor(guest, cluster).map(({ action, possible, privilege }) => (
        <MenuItem
          key={action}
          isDisabled={refusal(privilege) !== undefined || !possible}
          description={!cluster.quorate && action === "start" ? t.quorum.lost : undefined}
          onClick={() => begin(guest, action)}
        >
          {t.guest[action]}
        </MenuItem>
      ))}
    </Frame>
  );
}

export function NodeMenu({ node, cluster, ...frame }: Props & { node: Node }) {
  const t = useText();
  const begin = useBeginNodeAction();
  const choices = useNodeChoices(node, cluster);
  return (
    <Frame name={node.name} {...frame}>
      {choices.map(({ action, refused }) => (
        <MenuItem key={action} isDisabled={refused !== undefined} onClick={() => begin(node.name, action)}>
          {t.power.names[action]}
        </MenuItem>
      ))}
    </Frame>
  );
}

function Frame({
  name,
  anchor,
  onClose,
  children,
}: Omit<Props, "cluster"> & { name: string; children: ReactNode[] }) {
  const t = useText();
  const box = useRef<HTMLDivElement>(null);
  useEffect(() => {
    box.current?.querySelector<HTMLElement>("button:not(:disabled)")?.focus();
    const dismiss = (event: Event) => {
      if (
        event instanceof KeyboardEvent
          ? event.key === "Escape"
          : !box.current?.contains(event.target as Element)
      ) {
        onClose();
      }
    };
    const eventTypes = ["pointerdown", "keydown", "wheel"] as const;
    for (const eventType of eventTypes) window.addEventListener(eventType, dismiss);
    return () => eventTypes.forEach((eventType) => window.removeEventListener(eventType, dismiss));
  }, [onClose]);
  return (
    <div
      className="kv-menu"
      ref={box}
      style={{
        left: Math.max(8, Math.min(anchor.x, window.innerWidth - WIDTH_PX)),
        top: Math.max(8, Math.min(anchor.y, window.innerHeight - children.length * ITEM_PX - 8)),
      }}
    >
      <Menu onSelect={onClose}>
        <MenuContent>
          <MenuList aria-label={t.guest.actionsOf(name)}>{children}</MenuList>
        </MenuContent>
      </Menu>
    </div>
  );
}
