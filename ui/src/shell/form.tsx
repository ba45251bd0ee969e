/**
 * Components for the forms in dialogs. Each field shows the server's error for its parameter.
 * All other errors appear together in one alert.
 */

import { useEffect, useRef, useState, type ComponentProps, type ReactNode } from "react";
import {
  Alert,
  ClipboardCopy,
  FormGroup,
  FormHelperText,
  HelperText,
  HelperTextItem,
  TextInput,
} from "@patternfly/react-core";
import { ApiError, withFields, type Explained } from "../api/client";
import { agreeTo, mergedTexts, type Warning } from "../api/warnings";
import { Failure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { read, type ValueKind } from "./reading";

export { Failure };

/** Ends an attempt if its change has warnings that the dialog does not show yet. The next attempt goes on. */
export type Ask = (warnings: readonly Warning[]) => void;
class Unconfirmed extends Error {}

export interface Attempt {
  /** The error message, without the errors that are shown at their fields. */
  failure: Explained | undefined;
  /** The server's errors for single parameters. */
  errors: Readonly<Record<string, string>>;
  working: boolean;
  /** The warnings that wait for the user's decision. */
  objections: readonly string[];
  attempt: (action: (ask: Ask) => Promise<void>) => Promise<boolean>;
}

/**
 * Returns `attempt`, which runs an action and records its error.
 * `fields` names the parameters whose errors are shown at their own fields.
 */
export function useAttempt(...fields: string[]): Attempt {
  const [failure, setFailure] = useState<Explained>();
  const [errors, setErrors] = useState<Readonly<Record<string, string>>>({});
  const [working, setWorking] = useState(false);
  const [objections, setObjections] = useState<readonly string[]>([]);
  const ask: Ask = (warnings) => {
    const texts = mergedTexts(warnings);
    setObjections(texts);
    if (texts.some((text) => !objections.includes(text))) throw new Unconfirmed();
    agreeTo(warnings);
  };
  const attempt = async (action: (ask: Ask) => Promise<void>): Promise<boolean> => {
    setWorking(true);
    setFailure(undefined);
    setErrors({});
    try {
      await action(ask);
      return true;
    } catch (error) {
      if (error instanceof Unconfirmed) return false;
      const serverErrors = error instanceof ApiError ? error.fields : {};
      const invalidFields = Object.keys(serverErrors).filter((name) => fields.includes(name));
      const otherErrors = Object.entries(serverErrors).filter(([name]) => !fields.includes(name));
      setErrors(Object.fromEntries(invalidFields.map((name) => [name, serverErrors[name] ?? ""])));
      const { coded, node, message, cause, isOriginal } = error as Explained & Error;
      const { details } = (cause ?? error) as Explained; // The caller may have put the error into a sentence.
      const { head, labels } = error instanceof ApiError ? error : { head: message, labels: {} };
      setFailure({
        message: withFields(head, Object.fromEntries(otherErrors), labels),
        coded,
        node,
        details,
        isOriginal,
      });
      return false;
    } finally {
      setWorking(false);
    }
  };
  return { failure, errors, working, objections, attempt };
}

/**
 * A dialog's error. It stands between the body and the buttons, where no scrolling hides it.
 * If a field has an error too, that field is scrolled into view.
 */
export function DialogFailure({ text, onLeave }: ComponentProps<typeof Failure>) {
  const box = useRef<HTMLDivElement>(null);
  useEffect(() => {
    box.current?.parentElement?.querySelector("[aria-invalid=true]")?.scrollIntoView({ block: "center" });
  }, [text]);
  return text === undefined ? null : (
    <div className="kv-dialog-failure" ref={box}>
      <Failure text={text} onLeave={onLeave} />
    </div>
  );
}

interface FieldProps {
  id: string;
  label: string;
  value: string;
  onChange: (value: string) => void;
  secret?: "current-password" | "new-password" | "off";
  /** The kind of value. The default is plain text, which is trimmed. */
  holds?: ValueKind;
  hint?: ReactNode;
  error?: string | undefined;
  isDisabled?: boolean;
  /** Whether an empty field keeps the form from being submitted. */
  isRequired?: boolean;
  placeholder?: string;
  list?: string;
  autoFocus?: boolean;
}

/**
 * A text field that converts what the user types to the API's format, such as "1,5" to "1.5".
 *
 * `value` and the argument of `onChange` are in the API's format. The field shows the text as typed until it
 * loses the focus. If the text can't be parsed, the field shows an error at once, and `hasUnparsableField`
 * keeps the form from being submitted.
 */
export function Field({
  id,
  label,
  value,
  onChange,
  secret,
  holds = "text",
  hint,
  error: serverError,
  isRequired = false,
  ...rest
}: FieldProps) {
  const t = useText();
  const [typedText, setTypedText] = useState(value);
  const toApiValue = (text: string) => (secret ? text : (read(text, holds) ?? text.trim()));
  const displayText = toApiValue(typedText) === value ? typedText : value;
  const unparsable = !secret && read(displayText, holds) === undefined;
  const isMissing = isRequired && value === "";
  const [isRefused, setRefused] = useState(false);
  const ownError = isMissing && isRefused ? t.errors.required : serverError;
  const error = unparsable && holds in t.errors.unread ? t.errors.unread[holds as "whole"] : ownError;
  return (
    <FormGroup label={label} fieldId={id}>
      <TextInput
        id={id}
        type={secret ? "password" : "text"}
        autoComplete={secret ?? (holds === "whole" ? "one-time-code" : "off")}
        inputMode={INPUT_MODES[holds]}
        spellCheck={false}
        value={displayText}
        data-unread={unparsable || isMissing}
        validated={error === undefined ? "default" : "error"}
        aria-describedby={hint || error ? `${id}-help` : undefined}
        onChange={(_, text) => {
          setTypedText(text);
          onChange(toApiValue(text));
        }}
        onInvalid={() => setRefused(true)}
        onBlur={() => setTypedText(value)}
        {...rest}
      />
      <Help id={id} hint={hint} error={error} />
    </FormGroup>
  );
}

const INPUT_MODES = {
  text: "text",
  mac: "text",
  whole: "numeric",
  number: "decimal",
  MiB: "decimal",
  GiB: "decimal",
  "MB/s": "decimal",
} as const;

/**
 * Returns whether a form has a field whose text can't be parsed, and moves the focus to the first such field.
 */
export function hasUnparsableField(form: HTMLFormElement): boolean {
  const field = form.querySelector<HTMLInputElement>('input[data-unread="true"]');
  field?.dispatchEvent(new Event("invalid"));
  field?.focus();
  return field !== null;
}

/** The text below a field: its error, or else its hint. */
export function Help({ id, hint, error }: { id: string; hint?: ReactNode; error?: string | undefined }) {
  if (!hint && error === undefined) return null;
  return (
    <FormHelperText>
      <HelperText id={`${id}-help`}>
        <HelperTextItem variant={error === undefined ? "default" : "error"}>{error ?? hint}</HelperTextItem>
      </HelperText>
    </FormHelperText>
  );
}

/** A text that is shown only once, with a button to copy it. */
export function ShownOnce({ title, text, label }: { title: string; text: string; label: string }) {
  const t = useText();
  return (
    <Alert isInline variant="success" title={title}>
      <ClipboardCopy
        isReadOnly
        isExpanded={text.includes("\n")}
        variant={text.includes("\n") ? "expansion" : "inline"}
        hoverTip={t.account.copy}
        clickTip={t.account.copied}
        textAriaLabel={label}
      >
        {text}
      </ClipboardCopy>
      <p>{t.account.once}</p>
    </Alert>
  );
}
