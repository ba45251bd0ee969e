/** The dialogs that remove a dead node, and take this node out of the cluster. */

import { useState } from "react";
import { Alert, Checkbox } from "@patternfly/react-core";
import { leaveCluster, removeNode } from "../api/cluster";
import { expectNewKeys } from "../api/session";
import { useText } from "../i18n/text";
import { useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Guest } from "../tree/model";
import { Dialog } from "../shell/Dialog";

export function RemoveDialog({
  node,
  guests,
  onClose,
}: {
  node: string;
  guests: Guest[];
  onClose: () => void;
}) {
  const t = useText();
  const [giveUp, setGiveUp] = useState(false);
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeNode(node, giveUp);
      onClose();
    });
  return (
    <Dialog
      title={t.removal.title(node)}
      affects={{ type: "node", id: node }}
      attempt={state}
      submit={t.removal.submit}
      ready={guests.length === 0 || giveUp}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.removal.text(node)}</p>
      {guests.length > 0 && (
        <Alert isInline variant="danger" title={t.removal.guests(guests.map(labelOf).join(", "))}>
          <Checkbox
            id="give-up"
            label={t.removal.giveUp}
            isChecked={giveUp}
            onChange={(_, checked) => setGiveUp(checked)}
          />
        </Alert>
      )}
    </Dialog>
  );
}

export function LeaveDialog({ node, onClose }: { node: string; onClose: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      expectNewKeys();
      follow(await leaveCluster());
      onClose();
    });
  return (
    <Dialog
      title={t.leave.title(node)}
      attempt={state}
      submit={t.leave.submit}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.leave.text}</p>
      <p>{t.leave.reload}</p>
    </Dialog>
  );
}
