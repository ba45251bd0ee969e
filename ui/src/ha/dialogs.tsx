/** The dialogs that add a guest to HA, change its HA settings, or remove it from HA. */

import { useState } from "react";
import { Alert, FormGroup } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import {
  addResource,
  addRule,
  changeResource,
  confirmOff,
  removeResource,
  resourcePath,
  useHaResources,
  useHaRules,
  useHaStatus,
} from "../api/ha";
import { previewResource } from "../api/previews";
import type { Warning } from "../api/warnings";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { withoutDefaults } from "../shell/values";
import { labelOf, sidOf, type Cluster, type Guest } from "../tree/model";
import { EnableHa } from "./EnableHa";
import { Needs } from "./Needs";
import {
  nameOf,
  readHa,
  readSettings,
  REQUESTS,
  ruleText,
  splitList,
  stateLabel,
  type Request,
  type Settings,
} from "./model";

/** What the server gives a new resource. */
const USUAL = { state: "started", max_restart: "1", max_relocate: "1" };

/**
 * The HA dialog of one guest.
 * It edits the guest's HA settings, or adds the guest if HA does not manage it yet.
 */
export function GuestDialog({
  guest,
  cluster,
  onClose,
}: {
  guest: Guest;
  cluster: Cluster;
  onClose: () => void;
}) {
  const t = useText();
  const resources = useHaResources();
  const [removing, setRemoving] = useState(false);
  const sid = sidOf(guest);
  const name = nameOf(sid, [guest]);
  if (!resources.data) {
    return (
      <Dialog
        title={t.ha.editOf(name)}
        attempt={{ failure: resources.error?.message, working: false }}
        onClose={onClose}
      >
        {resources.isPending && <Loading />}
      </Dialog>
    );
  }
  const row = resources.data.find((resource) => resource.sid === sid);
  const managed = row && readSettings(row, row.state);
  if (managed && removing) return <RemoveDialog sid={sid} name={name} onClose={onClose} />;
  return (
    <ResourceDialog
      cluster={cluster}
      guests={[guest]}
      managed={managed}
      onRemove={() => setRemoving(true)}
      onClose={onClose}
    />
  );
}

interface ResourceProps {
  cluster: Cluster;
  /** The guests to choose from. The list may have only one. */
  guests: readonly Guest[];
  /** The guest's current HA settings; undefined to add a guest. */
  managed?: Settings | undefined;
  onRemove?: () => void;
  onClose: () => void;
}

export function ResourceDialog({ cluster, onRemove, onClose, ...props }: ResourceProps) {
  const t = useText();
  // Keep the values from when the dialog opened. Only the differences from them are sent.
  const [{ guests, managed }] = useState(props);
  const [sid, setSid] = useState(managed?.sid ?? guests.map(sidOf)[0] ?? "");
  const [request, setRequest] = useState(managed?.request ?? "started");
  const [maxRestart, setMaxRestart] = useState(String(managed?.maxRestart ?? 1));
  const [maxRelocate, setMaxRelocate] = useState(String(managed?.maxRelocate ?? 1));
  const [comment, setComment] = useState(managed?.comment ?? "");
  const [warnings, setWarnings] = useState<readonly string[]>([]);
  const { errors, attempt, ...state } = useAttempt(
    "sid",
    "state",
    "max_restart",
    "max_relocate",
    "max_replica_age",
    "comment",
  );
  // HA's status, from which `managed` may come, lacks this setting.
  const storedAge = String(useHaResources().data?.find((row) => row.sid === sid)?.max_replica_age ?? "");
  const [typedAge, setMaxAge] = useState<string>();
  const maxAge = typedAge ?? storedAge;
  const name = nameOf(sid, guests);
  const guest = cluster.guests.find((other) => sidOf(other) === sid);
  const status = useHaStatus().data;
  const rules = (useHaRules().data ?? []).filter(({ resources }) => splitList(resources).includes(sid));
  const [excluded, setExcluded] = useState<readonly string[]>([]);
  const group = cluster.nodes.map((node) => node.name).filter((node) => !excluded.includes(node));
  /** Ties the guest to the chosen nodes. Returns a warning if that fails, since the guest is added by then. */
  const addGroup = async (): Promise<string[]> => {
    if (excluded.length === 0) return [];
    try {
      const rule = { type: "node-affinity", resources: sid, nodes: group.join(), strict: 1 };
      await addRule(`${sid.replace(":", "")}-nodes`, rule);
      return [];
    } catch (error) {
      return [t.ha.groupFailed((error as Error).message)];
    }
  };
  const withDigest = useDigest(managed && resourcePath(managed.sid));
  const submit = () =>
    attempt(async (ask) => {
      const parameters = {
        state: request === managed?.request ? undefined : request,
        max_restart: maxRestart === String(managed?.maxRestart) ? undefined : maxRestart,
        max_relocate: maxRelocate === String(managed?.maxRelocate) ? undefined : maxRelocate,
        max_replica_age: maxAge === storedAge || maxAge === "" ? undefined : maxAge,
        delete: maxAge === "" && storedAge !== "" ? "max_replica_age" : undefined,
        comment: comment === (managed?.comment ?? "") ? undefined : comment,
      };
      if (managed) {
        if (Object.values(parameters).some((value) => value !== undefined)) {
          await withDigest((digest) => changeResource(sid, { ...parameters, digest }));
        }
        onClose();
      } else {
        const matters = ({ cause }: Warning) =>
          !(
            cause &&
            ["ha-node-unfit", "ha-node-uncertain"].includes(cause.code) &&
            excluded.includes(String(cause.values.node))
          );
        ask((await previewResource(sid, request === "started")).filter(matters));
        const added = (await addResource(sid, withoutDefaults(parameters, USUAL))).filter(matters);
        const messages = [...added.map(({ text }) => text), ...(await addGroup())];
        if (messages.length === 0) onClose();
        setWarnings(messages);
      }
    });
  if (warnings.length > 0) {
    return (
      <Dialog title={t.ha.added(name)} attempt={state} onClose={onClose}>
        {status && <EnableHa ha={readHa(status, cluster.nodes)} />}
        {warnings.map((warning) => (
          <Alert key={warning} isInline variant="warning" title={warning} />
        ))}
      </Dialog>
    );
  }
  return (
    <Dialog
      title={managed || guests.length === 1 ? t.ha.editOf(name) : t.ha.addTitle}
      attempt={state}
      submit={managed ? t.ha.save : t.ha.add}
      ready={maxRestart !== "" && maxRelocate !== "" && group.length > 0}
      more={managed && onRemove && <Act name={t.ha.remove} onClick={onRemove} />}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {status && <EnableHa ha={readHa(status, cluster.nodes)} />}
      {!managed && guest && cluster.nodes.length > 1 && <Needs key={sid} guest={guest} onLeave={onClose} />}
      {!managed && (
        <SelectField
          id="sid"
          label={t.anyGuest}
          value={sid}
          options={guests.map((other) => ({ value: sidOf(other), label: labelOf(other) }))}
          onChange={setSid}
          error={errors.sid}
        />
      )}
      <SelectField
        id="state"
        label={t.ha.request}
        value={request}
        options={REQUESTS.map((value) => ({ value, label: stateLabel(value, t) }))}
        onChange={setRequest}
        hint={t.ha.requests[request as Request]}
        error={errors.state}
      />
      {cluster.nodes.length > 1 && (
        <FormGroup role="group" label={t.ha.group} fieldId="group">
          {managed || rules.length > 0 ? (
            <>
              {rules.map((rule) => (
                <p key={rule.rule}>{ruleText(rule, cluster.guests, t)}</p>
              ))}
              {rules.length === 0 && <p>{t.ha.anyNode}</p>}
              <a href={hrefOf({ view: "datacenter", tab: "ha" })} onClick={onClose}>
                {t.ha.toRules}
              </a>
            </>
          ) : (
            <>
              <div className="kv-inline">
                {cluster.nodes.map(({ name: node }) => (
                  <CheckField
                    key={node}
                    id={`group-${node}`}
                    label={node}
                    checked={!excluded.includes(node)}
                    onChange={(on) =>
                      setExcluded(on ? excluded.filter((other) => other !== node) : [...excluded, node])
                    }
                  />
                ))}
              </div>
              <Help id="group" hint={t.ha.groupText} />
            </>
          )}
        </FormGroup>
      )}
      <Field
        id="max_restart"
        label={t.ha.maxRestart}
        holds="whole"
        value={maxRestart}
        onChange={setMaxRestart}
        hint={t.ha.maxRestartText}
        error={errors.max_restart}
      />
      <Field
        id="max_relocate"
        label={t.ha.maxRelocate}
        holds="whole"
        value={maxRelocate}
        onChange={setMaxRelocate}
        hint={t.ha.maxRelocateText}
        error={errors.max_relocate}
      />
      {cluster.nodes.length > 1 && (
        <Field
          id="max_replica_age"
          label={t.ha.maxAge}
          holds="whole"
          value={maxAge}
          onChange={setMaxAge}
          hint={t.ha.maxAgeText}
          error={errors.max_replica_age}
        />
      )}
      <Field id="comment" label={t.ha.comment} value={comment} onChange={setComment} error={errors.comment} />
    </Dialog>
  );
}

export function ConfirmOffDialog({ node, onClose }: { node: string; onClose: () => void }) {
  const t = useText();
  const { attempt, failure, working } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await confirmOff(node);
      onClose();
    });
  return (
    <Dialog
      title={t.ha.isOffAsk(node)}
      attempt={{ failure, working }}
      submit={t.ha.isOff(node)}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.ha.isOffText(node)}</p>
    </Dialog>
  );
}

export function RemoveDialog({ sid, name, onClose }: { sid: string; name: string; onClose: () => void }) {
  const t = useText();
  const { attempt, failure, working } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeResource(sid);
      onClose();
    });
  return (
    <Dialog
      title={t.ha.removeAsk(name)}
      affects={{ type: "ha-resource", id: sid }}
      attempt={{ failure, working }}
      submit={t.ha.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.ha.removeText}</p>
    </Dialog>
  );
}
