/** Settings → Options: the options of datacenter.cfg that have an effect. */

import { changeOptions, readOptions, useOptions } from "../api/settings";
import { useAdminText, type AdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { toOptions } from "../shell/fields";
import { FormDialog, type FieldSpec } from "../shell/FormDialog";
import { useChangeRefusal, useDialog } from "../shell/ListPanel";
import { Loading } from "../shell/Loading";
import { Act, Facts, Panel } from "../shell/parts";
import type { Tab } from "../shell/route";
import { useHiddenTabs } from "../shell/singleNode";
import { changed, type Values } from "../shell/values";
import type { Cluster } from "../tree/model";
import { flatten, parametersFor } from "./options";

interface Topic {
  title: string;
  text?: string;
  /** A single node that hides this tab also hides the topic, unless one of its options is set. */
  tab?: Tab;
  /** A field's placeholder says what holds if the option is not set. */
  fields: FieldSpec[];
}

function topicsOf({ options: o }: AdminText): Topic[] {
  type Name = keyof typeof o.labels;
  const field = (name: Name, placeholder: string, kind?: FieldSpec["kind"]) => ({
    name,
    label: o.labels[name],
    placeholder,
    kind,
  });
  const choice = (name: Name, labels: Values, unset: string): FieldSpec => ({
    ...field(name, unset, "select"),
    options: [{ value: "", label: o.byDefault(unset) }, ...toOptions(labels)],
  });
  const yesNo = { 1: o.yes, 0: o.no };
  const limits = ["migration", "restore", "clone", "move"] as const;
  return [
    {
      title: o.general,
      fields: [
        field("email_from", o.notSet),
        field("http_proxy", o.notSet),
        field("mac_prefix", "BC:24:11"),
        field("next-id.lower", "100", "whole"),
        field("next-id.upper", "1000000", "whole"),
        field("description", o.notSet, "lines"),
      ],
    },
    {
      title: o.ha,
      tab: "ha",
      fields: [
        choice("ha.shutdown_policy", o.policies, o.policies.conditional),
        { ...choice("ha.timing", o.timings, o.timings.usual), hint: o.timingHint },
        choice("crs.ha", o.placements, o.placements.basic),
        choice("crs.ha-rebalance-on-start", yesNo, o.no),
        { ...choice("crs.ha-auto-rebalance", yesNo, o.no), hint: o.rebalanceHint },
      ],
    },
    {
      title: o.transport,
      tab: "replication",
      fields: [
        choice("migration.type", o.transports, o.transports.secure),
        { ...field("migration.network", o.clusterNetwork), hint: o.networkHint },
        choice("replication.type", o.transports, o.asMigration),
        field("replication.network", o.asMigration),
      ],
    },
    {
      title: o.limits,
      fields: [
        field("bwlimit.default", o.unlimited, "whole"),
        ...limits.map((kind) => field(`bwlimit.${kind}`, o.asAll, "whole")),
      ],
    },
    {
      title: o.keys,
      text: o.keysText,
      fields: [
        field("webauthn.id", o.notSet),
        field("webauthn.rp", o.notSet),
        field("webauthn.origin", o.notSet),
      ],
    },
  ];
}

export function ClusterOptionsTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const refused = useChangeRefusal(cluster)("/", "Sys.Modify");
  const { data, error } = useOptions();
  const { dialog, open, close } = useDialog();
  const hiddenTabs = useHiddenTabs();
  if (!data) return <Loading error={error} />;
  const values = flatten(data);
  const topics = topicsOf(a).filter(
    ({ tab, fields }) => !hiddenTabs.has(tab) || fields.some(({ name }) => values[name]),
  );
  // The options are read again, because somebody else may have changed another property meanwhile.
  const save = async (next: Values) =>
    changeOptions(parametersFor(await readOptions(), changed(values, next)));
  const edit = ({ title, text, fields }: Topic) =>
    open(
      <FormDialog
        title={title}
        submit={t.ha.save}
        initial={values}
        fields={() => fields}
        save={save}
        onClose={close}
      >
        {text && <p>{text}</p>}
      </FormDialog>,
    );
  const drawValue = ({ name, options, placeholder }: FieldSpec) => {
    const value = values[name];
    if (!value) return <span className="kv-quiet">{placeholder}</span>;
    return (
      <strong className="kv-notes">
        {options?.find((option) => option.value === value)?.label ?? value}
      </strong>
    );
  };
  return (
    <div className="kv-cards">
      {topics.map((topic) => (
        <Panel
          key={topic.title}
          title={topic.title}
          aside={
            <Act
              name={t.ha.edit}
              label={a.editOf(topic.title)}
              refused={refused}
              onClick={() => edit(topic)}
            />
          }
        >
          <Facts facts={topic.fields.map((field) => [field.label, drawValue(field)])} />
        </Panel>
      ))}
      {dialog}
    </div>
  );
}
