/** The cluster's DNS plugins for ACME: their list, and the dialog that adds and changes them. */

import { Alert } from "@patternfly/react-core";
import { addPlugin, changePlugin, readChallenges, removePlugin, usePlugins } from "../api/acme";
import type { Challenge, Plugin } from "../api/acme";
import { useAcmeText } from "../i18n/acme";
import { useText } from "../i18n/text";
import { plain } from "../shell/fields";
import { Failure, useAttempt } from "../shell/form";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { changed, filled, withoutDefaults, valuesOf, withDelete } from "../shell/values";
import type { Cluster } from "../tree/model";
import { pluginParameters, settingFields } from "./model";

export function Plugins({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAcmeText();
  const refused = useChangeRefusal(cluster)("/", "Sys.Modify");
  const { dialog, open, close } = useDialog();
  const { failure, attempt } = useAttempt();
  const edit = (before?: Plugin) =>
    void attempt(async () => {
      const providers = (await readChallenges()).filter(({ type }) => type === "dns");
      open(<PluginDialog before={before} providers={providers} cluster={cluster} onClose={close} />);
    });
  const remove = (id: string) =>
    open(
      <ConfirmDialog
        title={a.removePluginAsk(id)}
        text={a.removePluginText}
        affects={{ type: "acme-plugin", id }}
        run={() => removePlugin(id)}
        onClose={close}
      />,
    );
  return (
    <>
      <Failure text={failure} />
      <ListPanel
        title={a.plugins}
        text={a.pluginsText}
        empty={a.noPlugins}
        list={usePlugins()}
        nameOf={({ plugin }) => plugin}
        columns={[
          [a.name, ({ plugin }) => plugin],
          [a.provider, ({ api }) => api ?? ""],
          [a.nodes, ({ nodes, disable }) => (disable ? a.disabled : (nodes ?? a.allNodes))],
        ]}
        add={{ refused, run: () => edit() }}
        actions={(row) => [
          { name: t.ha.edit, refused, run: () => edit(row) },
          { name: t.account.remove, refused, run: () => remove(row.plugin) },
        ]}
      />
      {dialog}
    </>
  );
}

interface Props {
  before: Plugin | undefined;
  providers: readonly Challenge[];
  cluster: Cluster;
  onClose: () => void;
}

function PluginDialog({ before, providers, cluster, onClose }: Props) {
  const a = useAcmeText();
  const initial = valuesOf({ ...before, data: "", disable: before?.disable ? 1 : 0 });
  const options = providers
    .map(({ id, name }) => ({ value: id, label: `${name} (${id})` }))
    .sort((one, other) => one.label.localeCompare(other.label));
  const stored = before?.["kvorum-settings"] ?? [];
  return (
    <FormDialog
      title={before ? a.pluginTitle(before.plugin) : a.addPlugin}
      submit={a.save}
      initial={initial}
      fields={({ api }) => [
        !before && { name: "id", label: a.name, isRequired: true },
        {
          name: "api",
          label: a.provider,
          isRequired: true,
          ...(options.length > 0 && { kind: "select", options }),
        },
        ...settingFields(providers.find(({ id }) => id === api)),
        { name: "data", label: a.data, kind: "lines", hint: a.dataHint, isRare: options.length > 0 },
        {
          name: "validation-delay",
          label: a.delay,
          kind: "whole",
          hint: a.delayHint,
          placeholder: "30",
          isRare: true,
        },
        {
          name: "nodes",
          label: a.nodes,
          kind: "list",
          hint: a.nodesHint,
          options: plain(cluster.nodes.map(({ name }) => name)),
          isRare: true,
        },
        { name: "disable", label: a.disabled, kind: "check", isRare: true },
      ]}
      save={(values) => {
        const parameters = pluginParameters(values);
        if (!before) return addPlugin(withoutDefaults(filled(parameters), { disable: "0" }));
        const digest = filled({ digest: before.digest ?? "" });
        return changePlugin(before.plugin, { ...withDelete(changed(initial, parameters)), ...digest });
      }}
      onClose={onClose}
    >
      {options.length === 0 && <Alert isInline variant="warning" title={a.noAcmeSh} />}
      {stored.length > 0 && <p>{a.stored(stored.join(", "))}</p>}
    </FormDialog>
  );
}
