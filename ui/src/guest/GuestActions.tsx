/** Carries out a guest's actions for its buttons and for the tree's menu. Some actions first open a confirmation or dialog. */

import { createContext, useContext, useState, type ReactNode } from "react";
import { Alert, AlertActionCloseButton } from "@patternfly/react-core";
import { power, type PowerAction } from "../api/actions";
import { isUnanswered } from "../api/client";
import { useText } from "../i18n/text";
import { laterDialog } from "../shell/later";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster, Guest } from "../tree/model";
import { isMore, needsConfirmation, type GuestAction, type MoreAction } from "./choices";
import { ConfirmPower } from "./ConfirmPower";
import { MigrateDialog } from "./MigrateDialog";

export interface GuestActions {
  /** Starts an action, or opens its confirmation or dialog. */
  begin: (guest: Guest, action: GuestAction) => void;
  /** An alert with the error of the last action, if it failed. */
  refusal: ReactNode;
}

const Context = createContext<GuestActions | null>(null);

export function GuestActionsProvider({ cluster, children }: { cluster: Cluster; children: ReactNode }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [pending, setPending] = useState<{ guest: Guest; action: GuestAction }>();
  const [failure, setFailure] = useState<{ subject: string; reason: string; unanswered: boolean }>();
  const close = () => setPending(undefined);
  // Look the guest up again, so that an open dialog shows its current state.
  const guest = pending && (cluster.guests.find(({ vmid }) => vmid === pending.guest.vmid) ?? pending.guest);

  const runPowerAction = async (guest: Guest, action: PowerAction) => {
    close();
    setFailure(undefined);
    try {
      follow(await power(guest.node, guest.vmid, action));
    } catch (error) {
      const unanswered = isUnanswered(error);
      const reason = unanswered ? t.errors.unansweredText : (error as Error).message;
      setFailure({ subject: `${guest.vmid} ${guest.name}: ${t.guest[action]}`, reason, unanswered });
    }
  };
  const begin = (guest: Guest, action: GuestAction) => {
    if (action === "start" || action === "resume") void runPowerAction(guest, action);
    else setPending({ guest, action });
  };
  const refusal = failure && (
    <Alert
      className="kv-failure"
      isInline
      variant="danger"
      role="alert"
      title={failure.unanswered ? t.errors.unanswered(failure.subject) : t.guest.failed(failure.subject)}
      actionClose={<AlertActionCloseButton onClose={() => setFailure(undefined)} />}
    >
      {failure.reason}
    </Alert>
  );
  return (
    <Context value={{ begin, refusal }}>
      {children}
      {pending && guest && needsConfirmation(pending.action) && (
        <ConfirmPower
          guest={guest}
          action={pending.action}
          onConfirm={() => needsConfirmation(pending.action) && void runPowerAction(guest, pending.action)}
          onClose={close}
        />
      )}
      {pending && guest && isMore(pending.action) && (
        <MoreDialog action={pending.action} guest={guest} onClose={close} />
      )}
      {pending?.action === "migrate" && guest && <MigrateDialog guest={guest} cluster={cluster} onClose={close} />}
    </Context>
  );
}

const DIALOGS = {
  ha: laterDialog(async () => (await import("../ha/dialogs")).GuestDialog),
  clone: laterDialog(async () => (await import("./MoreDialogs")).CloneDialog),
  template: laterDialog(async () => (await import("./MoreDialogs")).TemplateDialog),
  remove: laterDialog(async () => (await import("./MoreDialogs")).RemoveDialog),
};

function MoreDialog({ action, guest, onClose }: { action: MoreAction; guest: Guest; onClose: () => void }) {
  const Dialog = DIALOGS[action];
  return <Dialog guest={guest} onClose={onClose} />;
}

export function useGuestActions(): GuestActions {
  const actions = useContext(Context);
  if (!actions) throw new Error("this component is not below a GuestActionsProvider");
  return actions;
}
