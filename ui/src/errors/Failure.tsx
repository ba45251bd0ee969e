/** Shows an error: the page's sentences, the remedy as a button, and the server's own words as details. */

import { useEffect, useId, useState, type ComponentType } from "react";
import { Alert } from "@patternfly/react-core";
import type { Explained } from "../api/client";
import type { TaskRow } from "../api/types";
import { useLanguage, useText } from "../i18n/text";
import { alsoLater } from "../shell/later";
import type { ErrorActionsProps } from "./ErrorActions";
import { loadSentences, useSentence } from "./sentences";

const loadActions = async () => (await import("./ErrorActions")).ErrorActions;
alsoLater(loadActions);
alsoLater(loadSentences);

interface Props {
  error: Explained;
  onLeave?: (() => void) | undefined;
}

/** The error of a change. */
export function Failure({ text, onLeave }: { text: string | Explained | undefined } & Omit<Props, "error">) {
  const { t, language } = useLanguage();
  const id = useId();
  const error: Explained | undefined = typeof text === "string" ? { message: text } : text;
  const message = error?.message;
  useEffect(() => {
    // On a phone, a form's button can be a screen below its error.
    const alert = message === undefined ? null : document.getElementById(id);
    if (alert?.closest("form, [role=dialog]")) alert.scrollIntoView({ block: "nearest" });
  }, [id, message]);
  if (error === undefined) return null;
  const isForeign = error.isOriginal === true && language !== "en";
  return (
    <Alert
      id={id}
      className="kv-failure"
      isInline
      variant="danger"
      role="alert"
      title={isForeign ? t.errors.failed : error.message}
    >
      {isForeign && <p lang="en">{error.message}</p>}
      {(error.coded ?? error.details) && <ErrorHelp error={error} onLeave={onLeave} />}
    </Alert>
  );
}

/** The error of a request that reads a view's data. */
export function ReadFailure({ error }: Pick<Props, "error">) {
  return (
    <Alert isInline variant="warning" title={error.message}>
      {(error.coded ?? error.details) && <ErrorHelp error={error} />}
    </Alert>
  );
}

/** The error of a failed task, if the page has sentences for it. The task's log has the server's words. */
export function TaskFailure({ task: { cause, node } }: { task: Pick<TaskRow, "cause" | "node"> }) {
  const message = useSentence(cause);
  return <Failure text={message === undefined ? undefined : { message, coded: cause, node }} />;
}

/** The remedy and the details of an error. */
export function ErrorHelp({ error: { coded, node, details }, onLeave }: Props) {
  const t = useText();
  const [Actions, setActions] = useState<ComponentType<ErrorActionsProps>>();
  const hasCode = coded !== undefined;
  useEffect(() => {
    // If the buttons can't be loaded, the error is still shown.
    if (hasCode)
      loadActions().then(
        (loaded) => setActions(() => loaded),
        () => undefined,
      );
  }, [hasCode]);
  return (
    <>
      {coded && Actions && (
        <Actions key={JSON.stringify(coded)} cause={coded} node={node} onLeave={onLeave} />
      )}
      {details !== undefined && <Details label={t.errors.details} text={details} />}
    </>
  );
}

function Details({ label, text }: { label: string; text: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details className="kv-error-details" onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{label}</summary>
      {isOpen && <p lang="en">{text}</p>}
    </details>
  );
}
