/** Settings → Metric servers: the servers, and whether each node's figures reach them. */

import { useDigest } from "../api/digest";
import {
  addServer,
  changeServer,
  readServer,
  removeServer,
  serverPath,
  useDeliveries,
  useMetricServers,
  type Delivery,
  type MetricServer,
  type ServerSettings,
} from "../api/metrics";
import { ReadFailure } from "../errors/Failure";
import { useMetricsText } from "../i18n/metrics";
import { useText } from "../i18n/text";
import { Failure, useAttempt } from "../shell/form";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { StateText } from "../tree/icons";
import type { Cluster } from "../tree/model";
import { addressOf, fieldsOf, formOf, groupsOf, parametersOf, TYPES } from "./model";

export function MetricsTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const m = useMetricsText();
  const deliveries = useDeliveries();
  const { dialog, open, close } = useDialog();
  const { failure, attempt } = useAttempt();
  const refused = useChangeRefusal(cluster)("/", "Sys.Modify");
  const action = (name: string, run: () => Promise<unknown>) => ({
    name,
    refused,
    run: () => void attempt(() => run().then(() => undefined)),
  });
  const deliveriesOf = ({ id }: MetricServer) => deliveries.data?.filter((row) => row.id === id) ?? [];
  const confirmRemoval = (id: string) =>
    open(
      <ConfirmDialog
        title={m.removeTitle(id)}
        text={m.removeText}
        run={() => removeServer(id)}
        onClose={close}
      />,
    );
  return (
    <div className="kv-stack">
      <Failure text={failure} />
      {deliveries.error && <ReadFailure error={deliveries.error} />}
      <ListPanel
        title={t.tab.metrics}
        text={m.text}
        empty={m.empty}
        list={useMetricServers()}
        nameOf={({ id }) => id}
        columns={[
          [m.fields.id, ({ id }) => id],
          [m.fields.type, ({ type }) => TYPES[type]],
          [m.address, addressOf],
          [
            m.state,
            (row) =>
              row.disable
                ? m.off
                : deliveriesOf(row)
                    .map(({ state }) => m.states[state])
                    .join(),
            (row) =>
              row.disable ? <StateText state="stopped" text={m.off} /> : <States rows={deliveriesOf(row)} />,
          ],
        ]}
        add={{ refused, run: () => open(<ServerDialog onClose={close} />) }}
        actions={({ id, disable }) => [
          action(t.ha.edit, async () => open(<ServerDialog before={await readServer(id)} onClose={close} />)),
          action(disable ? m.enable : m.disable, () => changeServer(id, { disable: disable ? 0 : 1 })),
          { name: t.account.remove, refused, run: () => confirmRemoval(id) },
        ]}
      />
      {dialog}
    </div>
  );
}

const LOOKS: Record<Delivery["state"], string> = {
  ok: "online",
  unconfirmed: "stopped",
  failing: "offline",
  unknown: "unknown",
  offline: "unknown",
};

function States({ rows }: { rows: readonly Delivery[] }) {
  const m = useMetricsText();
  return groupsOf(rows).map(({ nodes, state, error, dropped }) => (
    <div key={nodes[0]} className="kv-delivery">
      <StateText state={LOOKS[state]} text={`${nodes.join(", ")}: ${m.states[state]}`} />
      {error !== undefined && (
        <div className={state === "failing" ? "kv-late" : "kv-quiet"}>
          {m.dropped(dropped)}. {m.lastError(error)}
        </div>
      )}
    </div>
  ));
}

function ServerDialog({ before, onClose }: { before?: ServerSettings; onClose: () => void }) {
  const m = useMetricsText();
  const withDigest = useDigest(before && serverPath(before.id), before?.digest);
  return (
    <FormDialog
      title={before ? m.editTitle(before.id) : m.addTitle}
      submit={m.testAndSave}
      initial={formOf(before)}
      fields={(values) => fieldsOf(values, !before, m)}
      save={async (shown) => {
        const parameters = parametersOf(shown, !before, m);
        if (before) await withDigest((digest) => changeServer(before.id, { ...parameters, digest }));
        else await addServer(shown.id ?? "", parameters);
      }}
      onClose={onClose}
    />
  );
}
