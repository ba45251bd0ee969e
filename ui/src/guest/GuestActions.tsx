/**
 * Carries out a guest's actions for its buttons and for the tree's menu.
 *
 * Start and Resume run at once. The other power actions ask for confirmation first. Every remaining action
 * opens its own dialog, and that dialog sends the request.
 */

import { createContext, useCallback, useContext, useMemo, useState, type ReactNode } from "react";
import { Alert, AlertActionCloseButton } from "@patternfly/react-core";
import { power, type PowerAction } from "../api/actions";
import { isUnanswered } from "../api/client";
import { ErrorHelp } from "../errors/Failure";
import { useText, WordsFor } from "../i18n/text";
import { laterDialog } from "../shell/later";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Cluster, type Guest } from "../tree/model";
import { needsConfirmation, runsAtOnce, type GuestAction, type ImmediateAction } from "./choices";
import { ConfirmPower } from "./ConfirmPower";

export interface GuestActions {
  cluster: Cluster;
  /** Handles a click on an action: runs the action, or opens its dialog. `to` proposes a migration's target. */
  begin: (guest: Guest, action: GuestAction, to?: string) => void;
  /** An alert with the error of the last power action, if that action failed. */
  failureAlert: ReactNode;
}

const Context = createContext<GuestActions | null>(null);

/** Returns the actions of the surrounding GuestActionsProvider. */
export function useGuestActions(): GuestActions {
  const actions = useContext(Context);
  if (!actions) throw new Error("this component is not below a GuestActionsProvider");
  return actions;
}

/** Provides `GuestActions` to its children, and shows the confirmation or dialog that is open. */
export function GuestActionsProvider({ cluster, children }: { cluster: Cluster; children: ReactNode }) {
  const { follow: showTaskLog } = useTaskFocus();
  const [dialog, setDialog] = useState<OpenDialog>();
  const [failure, setFailure] = useState<Failure>();

  const runPowerAction = useCallback(
    async (guest: Guest, action: PowerAction) => {
      setDialog(undefined);
      setFailure(undefined);
      try {
        const upid = await power(guest, action);
        showTaskLog(upid);
      } catch (error) {
        setFailure({ guest, action, error: error as Error });
      }
    },
    [showTaskLog],
  );

  // For each new value, React searches all rows of the tree for users of the context.
  const actions = useMemo<GuestActions>(
    () => ({
      cluster,
      begin: (guest, action, to) => {
        if (runsAtOnce(action)) void runPowerAction(guest, action);
        else setDialog({ guest, action, to });
      },
      failureAlert: failure && <FailureAlert failure={failure} onClose={() => setFailure(undefined)} />,
    }),
    [cluster, failure, runPowerAction],
  );
  return (
    <Context value={actions}>
      {children}
      {dialog && (
        <WordsFor type={dialog.guest.type}>
          <ActionDialog
            dialog={dialog}
            cluster={cluster}
            onConfirm={(guest, action) => void runPowerAction(guest, action)}
            onClose={() => setDialog(undefined)}
          />
        </WordsFor>
      )}
    </Context>
  );
}

/** A power action whose request failed. */
interface Failure {
  guest: Guest;
  action: PowerAction;
  error: Error;
}

function FailureAlert({ failure, onClose }: { failure: Failure; onClose: () => void }) {
  const t = useText();
  const { guest, action, error } = failure;
  const subject = `${labelOf(guest)}: ${t.guest[action]}`;
  const unanswered = isUnanswered(error);
  return (
    <Alert
      className="kv-failure"
      isInline
      variant="danger"
      role="alert"
      title={unanswered ? t.errors.unanswered(subject) : t.guest.failed(subject)}
      actionClose={<AlertActionCloseButton aria-label={t.close} onClose={onClose} />}
    >
      {unanswered ? t.errors.unansweredText : error.message}
      <ErrorHelp error={error} />
    </Alert>
  );
}

/** The action whose confirmation or dialog is open, and the guest as it was at the click. */
interface OpenDialog {
  guest: Guest;
  action: Exclude<GuestAction, ImmediateAction>;
  to: string | undefined;
}

interface ActionDialogProps {
  dialog: OpenDialog;
  cluster: Cluster;
  onConfirm: (guest: Guest, action: PowerAction) => void;
  onClose: () => void;
}

function ActionDialog({ dialog, cluster, onConfirm, onClose }: ActionDialogProps) {
  const { action } = dialog;
  // Look the guest up again, so that the dialog shows the guest's current state.
  const guest = cluster.guests.find(({ vmid }) => vmid === dialog.guest.vmid) ?? dialog.guest;
  if (needsConfirmation(action)) {
    return (
      <ConfirmPower
        guest={guest}
        action={action}
        onConfirm={() => onConfirm(guest, action)}
        onClose={onClose}
      />
    );
  }
  if (action === "migrate")
    return <MigrateDialog guest={guest} cluster={cluster} to={dialog.to} onClose={onClose} />;
  const Dialog = LAZY_DIALOGS[action];
  return <Dialog guest={guest} cluster={cluster} onClose={onClose} />;
}

/** The dialogs of the actions. Their code is not part of the page's first download. */
const MigrateDialog = laterDialog(async () => (await import("./MigrateDialog")).MigrateDialog);
const LAZY_DIALOGS = {
  protect: laterDialog(async () => (await import("../protection/ProtectDialog")).ProtectDialog),
  ha: laterDialog(async () => (await import("../ha/dialogs")).GuestDialog),
  clone: laterDialog(async () => (await import("./MoreDialogs")).CloneDialog),
  template: laterDialog(async () => (await import("./MoreDialogs")).TemplateDialog),
  remove: laterDialog(async () => (await import("./MoreDialogs")).RemoveDialog),
};
