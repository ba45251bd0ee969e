/** Asks for confirmation before a guest is stopped or restarted. */

import { Button, Modal, ModalBody, ModalFooter, ModalHeader } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { labelOf, type Guest } from "../tree/model";
import type { ConfirmedAction } from "./choices";

interface Props {
  guest: Guest;
  action: ConfirmedAction;
  onConfirm: () => void;
  onClose: () => void;
}

export function ConfirmPower({ guest, action, onConfirm, onClose }: Props) {
  const t = useText();
  const name = labelOf(guest);
  const { title, text } = {
    shutdown: { title: t.guest.confirmShutdown(name), text: t.guest.confirmShutdownText },
    reboot: { title: t.guest.confirmReboot(name), text: t.guest.confirmRebootText },
    hibernate: { title: t.guest.confirmHibernate(name), text: t.guest.confirmHibernateText },
    stop: { title: t.guest.confirmStop(name), text: t.guest.confirmStopText },
    reset: { title: t.guest.confirmReset(name), text: t.guest.confirmResetText },
  }[action];
  const forced = action === "stop" || action === "reset";
  return (
    <Modal isOpen variant="small" aria-labelledby="confirm-title" onClose={onClose}>
      <ModalHeader title={title} labelId="confirm-title" titleIconVariant={forced ? "warning" : undefined} />
      <ModalBody>{text}</ModalBody>
      <ModalFooter>
        <Button variant={forced ? "danger" : "primary"} onClick={onConfirm}>
          {t.guest[action]}
        </Button>
        <Button variant="link" onClick={onClose}>
          {t.cancel}
        </Button>
      </ModalFooter>
    </Modal>
  );
}
