/** The frame of all dialogs: title, form, error message, and a button that submits the form. */

import type { ReactNode } from "react";
import { Alert, Button, Form, Modal, ModalBody, ModalFooter, ModalHeader } from "@patternfly/react-core";
import { useDependents, type Subject } from "../api/dependents";
import { useText } from "../i18n/text";
import { Dependents } from "./Dependents";
import { DialogFailure, hasUnparsableField, type Attempt } from "./form";

interface Props {
  title: string;
  attempt: { failure: Attempt["failure"] | string; working: boolean; objections?: readonly string[] };
  /** The label of the submit button. If it is omitted, the dialog has only a "Close" button. */
  submit?: string;
  /** The label of the button that closes the dialog, where "Cancel" would be ambiguous. */
  dismiss?: string;
  ready?: boolean;
  danger?: boolean;
  /** The object that the dialog removes or moves. The button waits until its dependents are shown. */
  affects?: Subject | undefined;
  large?: boolean;
  /** A selector for the element that gets the focus first. */
  focus?: string;
  onSubmit?: () => void;
  onClose: () => void;
  /** Additional buttons before "Cancel". */
  more?: ReactNode;
  children: ReactNode;
}

export function Dialog({
  title,
  attempt,
  submit,
  dismiss,
  ready: isFilled = true,
  danger,
  affects,
  large,
  focus,
  onSubmit,
  onClose,
  more,
  children,
}: Props) {
  const t = useText();
  const dependents = useDependents(affects, !attempt.working);
  const ready = isFilled && !(affects && dependents.isPending);
  const objections = submit === undefined ? [] : (attempt.objections ?? []);
  return (
    <Modal
      isOpen
      variant={large ? "medium" : "small"}
      aria-labelledby="dialog-title"
      elementToFocus={focus}
      onClose={onClose}
    >
      <ModalHeader title={title} labelId="dialog-title" titleIconVariant={danger ? "warning" : undefined} />
      <ModalBody>
        <Form
          id="dialog-form"
          onSubmit={(event) => {
            event.preventDefault();
            if (ready && !attempt.working && !hasUnparsableField(event.currentTarget)) onSubmit?.();
          }}
        >
          {children}
          {affects && <Dependents answer={dependents} />}
        </Form>
      </ModalBody>
      {objections.length > 0 && (
        <div className="kv-dialog-failure">
          <Alert isInline variant="warning" role="alert" title={t.errors.objections}>
            {objections.map((text) => (
              <p key={text}>{text}</p>
            ))}
          </Alert>
        </div>
      )}
      <DialogFailure text={attempt.failure} onLeave={onClose} />
      <ModalFooter>
        {submit !== undefined && (
          <Button
            type="submit"
            form="dialog-form"
            variant={danger ? "danger" : "primary"}
            isDisabled={!ready || attempt.working}
            isLoading={attempt.working}
          >
            {objections.length > 0 ? t.errors.anyway : submit}
          </Button>
        )}
        {more}
        <Button variant="link" onClick={onClose}>
          {dismiss ?? (submit === undefined ? t.close : t.cancel)}
        </Button>
      </ModalFooter>
    </Modal>
  );
}
