/** The toolbar with a guest's actions. A click on a button or menu item calls `begin` in GuestActions.tsx. */

import { Button, DropdownItem, Tooltip } from "@patternfly/react-core";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { Menu } from "../shell/Menu";
import { useIsPhone } from "../shell/phone";
import { hrefOf } from "../shell/route";
import type { Cluster, Guest } from "../tree/model";
import { choicesFor, forPhone, isDangerous, needsConfirmation, runsAtOnce, type Choice } from "./choices";
import { useGuestActions } from "./GuestActions";
import { useRefusal, type Refusal } from "./refusal";

interface Props {
  guest: Guest;
  cluster: Cluster;
  /** Offers only the actions that change the power state, as a console's own window does. */
  onlyPower?: boolean;
}

export function ActionButtons({ guest, cluster, onlyPower = false }: Props) {
  const t = useText();
  const { begin } = useGuestActions();
  const refusal = useRefusal(guest, cluster);
  const hasConsole = useRights()(`/vms/${guest.vmid}`, "VM.Console") && !onlyPower;
  const allChoices = choicesFor(guest, cluster).filter(
    ({ action }) => !onlyPower || runsAtOnce(action) || needsConfirmation(action),
  );
  const choices = useIsPhone() ? forPhone(allChoices) : allChoices;
  return (
    <div className="kv-actions" role="toolbar" aria-label={t.guest.actions}>
      {guest.state === "running" && hasConsole && (
        <Button size="sm" component="a" href={hrefOf({ view: "guest", vmid: guest.vmid, tab: "console" })}>
          {t.tab.console}
        </Button>
      )}
      {choices
        .filter(({ inMenu }) => !inMenu)
        .map((choice) => (
          <ActionButton
            key={choice.action}
            choice={choice}
            refused={refusal(choice.privilege)}
            onClick={() => begin(guest, choice.action)}
          />
        ))}
      <MoreMenu guest={guest} choices={choices.filter(({ inMenu }) => inMenu)} refusal={refusal} />
    </div>
  );
}

interface ActionButtonProps {
  choice: Choice;
  /** Why the action is refused (no quorum, or a missing privilege). Undefined if the action is allowed. */
  refused: string | undefined;
  onClick: () => void;
}

function ActionButton({ choice, refused, onClick }: ActionButtonProps) {
  const t = useText();
  // A refused button is only aria-disabled, because a disabled button cannot show the tooltip with the
  // reason.
  const button = (
    <Button
      size="sm"
      variant={choice.primary ? "primary" : "secondary"}
      isDisabled={!choice.possible && !refused}
      isAriaDisabled={refused !== undefined}
      onClick={onClick}
    >
      {t.guest[choice.action]}
    </Button>
  );
  return refused ? <Tooltip content={refused}>{button}</Tooltip> : button;
}

/** The menu "More", with the actions that have no button. */
function MoreMenu({ guest, choices, refusal }: { guest: Guest; choices: Choice[]; refusal: Refusal }) {
  const t = useText();
  const { begin } = useGuestActions();
  return (
    <Menu
      label={t.guest.moreWord}
      isDisabled={choices.every(({ privilege }) => refusal(privilege) !== undefined)}
    >
      {choices.map(({ action, possible, privilege }) => (
        <DropdownItem
          key={action}
          isDisabled={!possible || refusal(privilege) !== undefined}
          description={refusal(privilege)}
          isDanger={possible && isDangerous(action)}
          onClick={() => begin(guest, action)}
        >
          {t.guest[action]}
        </DropdownItem>
      ))}
    </Menu>
  );
}
