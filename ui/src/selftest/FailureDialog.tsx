/** Asks which node is to fail for a test, and has the user type its name. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { startSelfTest, usePlan, type FailureMode } from "../api/selftest";
import { ReadFailure } from "../errors/Failure";
import { useSelfTestText } from "../i18n/selftest";
import { Dialog } from "../shell/Dialog";
import { SelectField, toOptions } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";

interface Props {
  mode: FailureMode;
  cluster: Cluster;
  onClose: () => void;
}

export function FailureDialog({ mode, cluster, onClose }: Props) {
  const s = useSelfTestText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const [node, setNode] = useState(cluster.nodes.at(-1)?.name ?? "");
  const [confirm, setConfirm] = useState("");
  const { data: plan, error } = usePlan(mode, node);
  const isPossible = plan?.obstacles.length === 0;
  return (
    <Dialog
      danger
      title={s.modes[mode]}
      attempt={state}
      submit={s.confirm}
      ready={isPossible && confirm === node}
      onSubmit={() =>
        void attempt(() =>
          startSelfTest({ [mode]: node, confirm })
            .then(follow)
            .then(onClose),
        )
      }
      onClose={onClose}
    >
      <p>{s.effects[mode]}</p>
      <SelectField
        id="selftest-node"
        label={s.columns.node}
        value={node}
        options={toOptions(Object.fromEntries(cluster.nodes.map(({ name }) => [name, name])))}
        onChange={setNode}
      />
      {error ? <ReadFailure error={error} /> : !plan && <Loading />}
      {plan && !isPossible && (
        <Alert isInline component="p" variant="danger" title={s.refused}>
          {plan.obstacles.map((text) => (
            <p key={text}>{text}</p>
          ))}
        </Alert>
      )}
      {isPossible && plan.leaving_sync.length > 0 && (
        <Alert isInline component="p" variant="warning" title={s.leaving(plan.leaving_sync.join(", "))} />
      )}
      {isPossible && <Field id="selftest-confirm" label={s.typeName} value={confirm} onChange={setConfirm} />}
    </Dialog>
  );
}
