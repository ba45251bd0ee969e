/** The form that types a text into a console. It lies on the screen, so it also works in full screen. */

import { useEffect, useRef, useState, type ReactNode } from "react";
import { Button, Form, FormGroup, TextArea } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { Help } from "../shell/form";
import { charactersOf, typeAll, untypable, type Typist } from "./typing";

interface Props {
  /** Undefined if nothing can be typed. The children then say why. */
  typist: Typist | undefined;
  /** Whether the guest takes keys. Typing stops when this turns false. */
  isReady: boolean;
  /** Returns the sentence about the characters that the typist can't type. */
  refusal: (characters: string) => string;
  onClose: () => void;
  children?: ReactNode;
}

export function Paste({ typist, isReady, refusal, onClose, children }: Props) {
  const t = useText();
  const [text, setText] = useState("");
  const [typed, setTyped] = useState<number>();
  const [stoppedAt, setStoppedAt] = useState<{ typed: number; total: number }>();
  const stop = useRef<AbortController>(undefined);
  useEffect(() => () => stop.current?.abort(), [isReady]);
  const characters = charactersOf(text);
  const missing = typist && untypable(characters, typist);
  const mayType = isReady && typist !== undefined && missing === undefined && characters.length > 0;
  const start = async () => {
    if (!mayType) return;
    stop.current = new AbortController();
    const count = await typeAll(characters, typist, stop.current.signal, setTyped);
    if (count === characters.length) {
      onClose();
      return;
    }
    setText(characters.slice(count).join(""));
    setStoppedAt({ typed: count, total: characters.length });
    setTyped(undefined);
  };
  if (typed !== undefined) {
    return (
      <div className="kv-paste kv-typing">
        <progress max={characters.length} value={typed} aria-label={t.console.paste.typing} />
        <span className="kv-percent">{t.console.paste.progress(typed, characters.length)}</span>
        <Button size="sm" variant="secondary" autoFocus onClick={() => stop.current?.abort()}>
          {t.console.paste.stop}
        </Button>
      </div>
    );
  }
  return (
    <Form
      className="kv-paste"
      aria-label={t.console.paste.title}
      onSubmit={(event) => {
        event.preventDefault();
        void start();
      }}
      onKeyDown={({ key, ctrlKey }) => {
        if (key === "Escape") onClose();
        if (key === "Enter" && ctrlKey) void start();
      }}
    >
      {stoppedAt && <p role="alert">{t.console.paste.stopped(stoppedAt.typed, stoppedAt.total)}</p>}
      <FormGroup label={t.console.paste.text} fieldId="pasted">
        <TextArea
          id="pasted"
          className="kv-mono"
          value={text}
          rows={4}
          autoFocus
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
          resizeOrientation="vertical"
          validated={missing === undefined ? "default" : "error"}
          aria-describedby="pasted-help"
          onChange={(_, next) => setText(next)}
        />
        <Help id="pasted" hint={t.console.paste.hint} error={missing && refusal(missing)} />
      </FormGroup>
      {children}
      <div className="kv-inline">
        <Button size="sm" type="submit" isDisabled={!mayType}>
          {t.console.paste.submit}
        </Button>
        <Button size="sm" variant="link" onClick={onClose}>
          {t.close}
        </Button>
      </div>
    </Form>
  );
}
