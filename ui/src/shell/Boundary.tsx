/**
 * If a part of the page crashes, shows an error message and a reload button in its place.
 * The rest keeps working.
 */

import { Component, useState, type ReactNode } from "react";
import { Alert, Button, Modal, ModalBody, ModalFooter, ModalHeader } from "@patternfly/react-core";
import { words } from "../i18n/current";
import { useText } from "../i18n/text";

/** The error that is thrown when the code for a part of the page could not be loaded. */
export class NotLoaded extends Error {
  constructor() {
    super(`${words().broken.notLoaded} ${words().broken.notLoadedText}`);
  }
}

interface Props {
  /** Set if the part is a dialog. The message is then a dialog, too. */
  onClose?: (() => void) | undefined;
  /** Identifies the content. When the value changes, the error is cleared. */
  resetKey?: string;
  children: ReactNode;
}

export class Boundary extends Component<Props, { error?: unknown }> {
  override state: { error?: unknown } = {};

  static getDerivedStateFromError(error: unknown): { error: unknown } {
    return { error: error ?? new Error("unknown") };
  }

  override componentDidUpdate(oldProps: Props): void {
    if (oldProps.resetKey !== this.props.resetKey && this.state.error !== undefined)
      this.setState({ error: undefined });
  }

  override render(): ReactNode {
    const { error } = this.state;
    if (error === undefined) return this.props.children;
    return <CrashMessage error={error} onClose={this.props.onClose} />;
  }
}

function CrashMessage({ error, onClose }: { error: unknown; onClose: Props["onClose"] }) {
  const t = useText();
  const [unreachable, setUnreachable] = useState(false);
  const notLoaded = error instanceof NotLoaded;
  const title = notLoaded ? t.broken.notLoaded : t.broken.title;
  const text = unreachable ? t.broken.silent : notLoaded ? t.broken.notLoadedText : String(error);
  const button = (
    <Button size="sm" variant="primary" onClick={() => void reload().catch(() => setUnreachable(true))}>
      {t.broken.reload}
    </Button>
  );
  if (onClose === undefined) {
    return (
      <Alert isInline variant="danger" role="alert" title={title} actionLinks={button}>
        {text}
      </Alert>
    );
  }
  return (
    <Modal isOpen variant="small" aria-labelledby="broken-title" onClose={onClose}>
      <ModalHeader title={title} labelId="broken-title" titleIconVariant="danger" />
      <ModalBody>{text}</ModalBody>
      <ModalFooter>
        {button}
        <Button variant="link" onClick={onClose}>
          {t.close}
        </Button>
      </ModalFooter>
    </Modal>
  );
}

/**
 * Reloads the page, but only if the server answers.
 * A failed reload would leave the user on the browser's error page.
 */
async function reload(): Promise<void> {
  const response = await fetch(location.pathname, { cache: "no-store", signal: AbortSignal.timeout(5000) });
  if (!response.ok) throw new Error(response.statusText);
  location.reload();
}
