/**
 * Sends the changes of a firewall's tab. The server refuses a change that would cut the user's own access.
 * The page then says so, and offers to make the change on trial.
 */

import { createContext, useContext, useState, type ComponentProps, type ReactNode } from "react";
import { ApiError, isEdited } from "../api/client";
import { isLockout, sendChange, type Place, type Send } from "../api/firewall";
import { useFirewallText } from "../i18n/firewall";
import { useAttempt } from "../shell/form";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { useDialog } from "../shell/ListPanel";
import { Dialog } from "../shell/Dialog";
import type { Values } from "../shell/values";

interface Changes {
  open: (dialog: ReactNode) => void;
  close: () => void;
  /** Makes a change that needs no dialog. It is ignored while the previous one is under way. */
  make: (place: Place, send: Send) => void;
  /** Asks the user, and then makes a change. */
  confirm: (place: Place, send: Send, question: { title: string; text: string; submit?: string }) => void;
}

const ChangesContext = createContext<Changes | null>(null);

export function useChanges(): Changes {
  const changes = useContext(ChangesContext);
  if (!changes) throw new Error("no WithChanges stands above this component");
  return changes;
}

/** The frame of a firewall's tab. It holds the tab's dialogs. */
export function WithChanges({ children }: { children: ReactNode }) {
  const f = useFirewallText();
  const { dialog, open, close } = useDialog();
  const warning = useDialog();
  const { attempt, failure, working } = useAttempt();
  const [isFailureShown, showFailure] = useState(false);
  const checked = async (place: Place, send: Send) => {
    try {
      await sendChange(place, send, "check");
    } catch (error) {
      if (!isLockout(error)) throw isEdited(error) ? new Error(f.edited) : error;
      warning.open(
        <ConfirmDialog
          title={f.trial.title}
          text={`${error.message} ${f.trial.offer}`}
          submit={f.trial.start}
          run={() => sendChange(place, send, "undo")}
          onClose={warning.close}
        />,
      );
    }
  };
  const changes: Changes = {
    open,
    close,
    make: (place, send) => {
      if (!working) void attempt(() => checked(place, send)).then((isDone) => showFailure(!isDone));
    },
    confirm: (place, send, question) =>
      open(<ConfirmDialog {...question} run={() => checked(place, send)} onClose={close} />),
  };
  return (
    <ChangesContext value={changes}>
      <div className="kv-stack kv-firewall" aria-busy={working}>
        {children}
      </div>
      {dialog}
      {warning.dialog}
      {/* The tab is long, so an error at its top could be out of sight. */}
      {isFailureShown && (
        <Dialog title={f.notChanged} attempt={{ failure, working }} onClose={() => showFailure(false)}>
          {null}
        </Dialog>
      )}
    </ChangesContext>
  );
}

interface FormProps extends Omit<ComponentProps<typeof FormDialog>, "save" | "onClose" | "onEdit"> {
  place: Place;
  send: (values: Values) => Send;
}

/** A dialog that changes a firewall's file. It keeps the input while it warns of a lock-out. */
export function ChangeDialog({ place, send, submit, ...form }: FormProps) {
  const f = useFirewallText();
  const [isWarned, setWarned] = useState(false);
  const save = async (values: Values) => {
    try {
      await sendChange(place, send(values), isWarned ? "undo" : "check");
    } catch (error) {
      if (!isLockout(error)) throw isEdited(error) ? new Error(f.edited) : error;
      setWarned(true);
      throw new ApiError(error.status, { message: `${error.message} ${f.trial.offer}` });
    }
  };
  return (
    <FormDialog
      {...form}
      submit={isWarned ? f.trial.start : submit}
      save={save}
      onEdit={() => setWarned(false)}
      onClose={useChanges().close}
    />
  );
}
