/** Starts the repair of a restic repository. */

import { repairStorage } from "../api/storage";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";

interface Props {
  node: string;
  storage: string;
  onClose: () => void;
}

export function RepairDialog({ node, storage, onClose }: Props) {
  const { restic: t } = useText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await repairStorage(node, storage));
      onClose();
    });
  return (
    <Dialog
      title={t.repairAsk(storage)}
      attempt={state}
      submit={t.repair}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.repairText}</p>
    </Dialog>
  );
}
