/**
 * Shows the progress of a join, during which the node stops answering for some seconds.
 * After the join, it offers to switch to the cluster's certificate.
 */

import { useEffect } from "react";
import { Alert, Spinner } from "@patternfly/react-core";
import { useTaskReport } from "../api/taskStream";
import { refreshAll } from "../api/live";
import { useSentence } from "../errors/sentences";
import { useText } from "../i18n/text";
import { Lines } from "../tasks/Lines";
import { endState, outcomeIn } from "../tasks/model";
import { Certificate } from "./Certificate";

export function JoinProgress({ node, upid }: { node: string; upid: string }) {
  const t = useText();
  const { lines, exit, cause } = useTaskReport(node, upid);
  const sentence = useSentence(cause);
  const outcome = exit ?? outcomeIn(lines);
  const state = outcome === undefined ? "running" : endState(outcome);
  const joined = state === "ok" || state === "warnings";
  useEffect(() => {
    if (state !== "running") void refreshAll();
  }, [state]);
  return (
    <div className="kv-progress">
      {state === "running" ? (
        <Alert
          isInline
          variant="info"
          customIcon={<Spinner size="md" aria-hidden="true" />}
          title={t.join.working}
        >
          {t.join.patience}
        </Alert>
      ) : joined ? (
        <Alert
          isInline
          variant={state === "ok" ? "success" : "warning"}
          title={state === "ok" ? t.join.done : t.join.doneWarnings}
        />
      ) : (
        <Alert isInline variant="danger" role="alert" title={t.join.failed}>
          {sentence ?? outcome}
        </Alert>
      )}
      <Lines lines={lines} label={t.join.log} />
      {joined && <Certificate node={node} />}
    </div>
  );
}
