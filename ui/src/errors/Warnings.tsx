/** Shows the warnings about the user's changes above every view, until the user dismisses them. */

import { useEffect, useRef } from "react";
import { Alert, AlertActionCloseButton } from "@patternfly/react-core";
import { call } from "../api/client";
import { useTasks } from "../api/live";
import { taskPath } from "../api/paths";
import type { TaskRow } from "../api/types";
import { addWarnings, dismissWarnings, startedTasks, useWarnings } from "../api/warnings";
import { currentLanguage } from "../i18n/current";
import { useText } from "../i18n/text";
import { taskState } from "../tasks/model";
import { loadSentences } from "./sentences";

const PREFIX = "WARN: ";

export function Warnings() {
  const t = useText();
  const warnings = useWarnings();
  const tasks = useTasks().data;
  const box = useRef<HTMLElement>(null);
  useEffect(() => {
    for (const task of tasks ?? []) {
      const state = taskState(task);
      if (state === "running" || !startedTasks.delete(task.upid)) continue;
      // If the log can't be read now, it still has the warnings.
      if (state === "ok" || state === "warnings") warningsOf(task).then(addWarnings, () => undefined);
    }
  }, [tasks]);
  useEffect(() => {
    box.current?.scrollIntoView({ block: "nearest" });
  }, [warnings]);
  useEffect(() => dismissWarnings, []); // The next user must not see them.
  return warnings.length === 0 ? null : (
    <section className="kv-warnings" aria-label={t.errors.warnings} ref={box}>
      <Alert
        isInline
        isLiveRegion
        variant="warning"
        title={t.errors.warnings}
        actionClose={<AlertActionCloseButton aria-label={t.close} onClose={dismissWarnings} />}
      >
        {warnings.map((warning) => (
          <p key={warning}>{warning}</p>
        ))}
      </Alert>
    </section>
  );
}

async function warningsOf({ node, upid }: TaskRow): Promise<string[]> {
  const lines = await call("GET", `${taskPath(node, upid)}/log`, { limit: 0 });
  const warnings = lines.filter((line) => line.t.startsWith(PREFIX));
  const sentenceFor = warnings.some(({ cause }) => cause) ? await loadSentences() : undefined;
  return warnings.map(
    ({ t: line, cause }) => (cause && sentenceFor?.(cause, currentLanguage())) ?? line.slice(PREFIX.length),
  );
}
