/** Shows what an update of the whole cluster would do, and starts it. */

import { useState } from "react";
import { useTasks } from "../api/live";
import { refreshLists, usePlan, type Choices } from "../api/rolling";
import { Failure, ReadFailure } from "../errors/Failure";
import { useRollingText } from "../i18n/rolling";
import { useText } from "../i18n/text";
import { SelectField, toOptions } from "../shell/fields";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import { PackageFile } from "./PackageFile";
import { PlanTable } from "./PlanTable";
import { StartDialog } from "./StartDialog";

/** Why the user can't steer an update, and why they can't start or continue one. */
export interface Refusals {
  change: string | undefined;
  install: string | undefined;
}

/** The types of the tasks after which the nodes may have other updates. */
const PACKAGE_TASKS = new Set(["clusterrefresh", "clusterpackage", "aptupdate", "aptupgrade"]);

export function PlanPanel({ cluster, refusals }: { cluster: Cluster; refusals: Refusals }) {
  const t = useText();
  const r = useRollingText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const [choices, setChoices] = useState<Choices>({ reboot: "needed", immovable: "refuse" });
  const [refresh, setRefresh] = useState<string>();
  const ends = useTasks().data?.map(({ type, endtime }) => (PACKAGE_TASKS.has(type) ? (endtime ?? 0) : 0));
  const { data: plan, error, refetch } = usePlan(choices, Math.max(0, ...(ends ?? [])));
  const whyNot = () => {
    if (error !== null || plan?.obstacles.length) return r.blocked;
    return !plan || working ? t.loading : undefined;
  };
  return (
    <Panel title={r.plan}>
      <div className="kv-rolling">
        <p className="kv-quiet">{r.intro}</p>
        <div className="kv-rolling-choices">
          <SelectField
            id="update-reboot"
            label={r.rebootLabel}
            value={choices.reboot}
            options={toOptions(r.reboots)}
            onChange={(reboot) => setChoices({ ...choices, reboot })}
          />
          <SelectField
            id="update-immovable"
            label={r.immovableLabel}
            value={choices.immovable}
            options={toOptions(r.immovables)}
            onChange={(immovable) => setChoices({ ...choices, immovable })}
          />
        </div>
        {error ? (
          <ReadFailure error={error} />
        ) : plan ? (
          <PlanTable plan={plan} cluster={cluster} />
        ) : (
          <Loading />
        )}
        <Failure text={failure} />
        <div className="kv-actions">
          <Act
            primary
            name={r.start}
            refused={refusals.install ?? whyNot()}
            onClick={() => void attempt(() => refreshLists().then(setRefresh))}
          />
          <Act
            name={r.refresh}
            refused={refusals.change}
            onClick={() => void attempt(() => refreshLists().then(follow))}
          />
        </div>
        <PackageFile present={plan?.package} refused={refusals.install} onRemoved={refetch} />
      </div>
      {refresh !== undefined && (
        <StartDialog
          refresh={refresh}
          choices={choices}
          cluster={cluster}
          onClose={() => setRefresh(undefined)}
        />
      )}
    </Panel>
  );
}
