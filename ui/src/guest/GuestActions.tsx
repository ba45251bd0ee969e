/** Carries out a guest's actions for its buttons and for the tree's menu. Some actions first open a confirmation or dialog. */

import { createContext, useContext, useState, type ReactNode } from "react";
import { Alert, AlertActionCloseButton } from "@patternfly/react-core";
import { power, type PowerAction } from "../api/actions";
import { ApiError } from "../api/client";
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
  const [asked, setAsked] = useState<{ guest: Guest; action: GuestAction }>();
  const [failure, setFailure] = useState<{ what: string; why: string; silent: boolean }>();
  const close = () => setAsked(undefined);
  // Look the guest up again, so that an open dialog shows its current state.
  const guest = asked && (cluster.guests.find(({ vmid }) => vmid === asked.guest.vmid) ?? asked.guest);

  const act = async (guest: Guest, action: PowerAction) => {
    close();
    setFailure(undefined);
    try {
      follow(await power(guest.node, guest.vmid, action));
    } catch (error) {
      const silent = error instanceof ApiError && error.status === 0;
      const why = silent ? t.errors.unansweredText : (error as Error).message;
      setFailure({ what: `${guest.vmid} ${guest.name}: ${t.guest[action]}`, why, silent });
    }
  };
  const begin = (guest: Guest, action: GuestAction) => {
    if (action === "start" || action === "resume") void act(guest, action);
    else setAsked({ guest, action });
  };
  const refusal = failure && (
    <Alert
      className="kv-failure"
      isInline
      variant="danger"
      role="alert"
      title={failure.silent ? t.errors.unanswered(failure.what) : t.guest.failed(failure.what)}
      actionClose={<AlertActionCloseButton onClose={() => setFailure(undefined)} />}
    >
      {failure.why}
    </Alert>
  );
  return (
    <Context value={{ begin, refusal }}>
      {children}
      {asked && guest && needsConfirmation(asked.action) && (
        <ConfirmPower
          guest={guest}
          action={asked.action}
          onConfirm={() => needsConfirmation(asked.action) && void act(guest, asked.action)}
          onClose={close}
        />
      )}
      {asked && guest && isMore(asked.action) && (
        <More action={asked.action} guest={guest} onClose={close} />
      )}
      {asked?.action === "migrate" && guest && <MigrateDialog guest={guest} cluster={cluster} onClose={close} />}
    </Context>
  );
}

const DIALOGS = {
  ha: laterDialog(async () => (await import("../ha/dialogs")).GuestDialog),
  clone: laterDialog(async () => (await import("./MoreDialogs")).CloneDialog),
  template: laterDialog(async () => (await import("./MoreDialogs")).TemplateDialog),
  remove: laterDialog(async () => (await import("./MoreDialogs")).RemoveDialog),
};

function More({ action, guest, onClose }: { action: MoreAction; guest: Guest; onClose: () => void }) {
  const Dialog = DIALOGS[action];
  return <Dialog guest={guest} onClose={onClose} />;
}

export function useGuestActions(): GuestActions {
  const actions = useContext(Context);
  if (!actions) throw new Error("this component is not below a GuestActionsProvider");
  return actions;
}
