/** The context menu with a guest's actions. A right click or a long press in the tree opens it. */

import { useEffect, useRef } from "react";
import { Menu, MenuContent, MenuItem, MenuList } from "@patternfly/react-core";
import { choicesFor } from "../guest/choices";
import { useGuestActions } from "../guest/GuestActions";
import { useRefusal } from "../guest/refusal";
import { useText } from "../i18n/text";
import type { Cluster, Guest } from "./model";

export interface MenuAnchor {
  guest: Guest;
  x: number;
  y: number;
}

const WIDTH_PX = 200;
const HEIGHT_PX = 470;

export function GuestMenu({
  anchor,
  cluster,
  onClose,
}: {
  anchor: MenuAnchor;
  cluster: Cluster;
  onClose: () => void;
}) {
  const t = useText();
  const { begin } = useGuestActions();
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
  const refusal = useRefusal(anchor.guest, cluster);
  return (
    <div
      className="kv-menu"
      ref={box}
      style={{
        left: Math.max(8, Math.min(anchor.x, window.innerWidth - WIDTH_PX)),
        top: Math.max(8, Math.min(anchor.y, window.innerHeight - HEIGHT_PX)),
      }}
    >
      <Menu
        onSelect={(_, action) => {
          const choice = choicesFor(anchor.guest, cluster).find((candidate) => candidate.action === action);
          onClose();
          if (choice) begin(anchor.guest, choice.action);
        }}
      >
        <MenuContent>
          <MenuList aria-label={t.guest.actionsOf(anchor.guest.name)}>
            {choicesFor(anchor.guest, cluster).map(({ action, possible, privilege }) => (
              <MenuItem
                key={action}
                itemId={action}
                isDisabled={refusal(privilege) !== undefined || !possible}
                description={!cluster.quorate && action === "start" ? t.quorum.lost : undefined}
              >
                {t.guest[action]}
              </MenuItem>
            ))}
          </MenuList>
        </MenuContent>
      </Menu>
    </div>
  );
}
