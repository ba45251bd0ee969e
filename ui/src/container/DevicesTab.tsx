/** A container's tabs Resources and Network. */

import { useState } from "react";
import { DropdownItem } from "@patternfly/react-core";
import { usePending } from "../api/guest";
import { useSession } from "../api/session";
import { rightFor, type Refusal } from "../guest/refusal";
import { GrowDialog, RemoveDialog } from "../hardware/DeviceDialog";
import { DeviceTable } from "../hardware/DeviceTable";
import { devicesOf, nextSettingsOf, type Device } from "../hardware/model";
import { MoveDialog } from "../hardware/MoveDialog";
import { useContainerText } from "../i18n/containers";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { Menu } from "../shell/Menu";
import { Act, Panel } from "../shell/parts";
import type { Guest } from "../tree/model";
import { DeviceForm } from "./DeviceForm";
import { RevertImageDialog, UpdateImageDialog } from "./ImageDialogs";
import { describe, formName, formOf, isPrevious, LAYOUT, type Form } from "./model";

type Action = "edit" | "grow" | "move" | "remove" | "update" | "revert";
type Items = Partial<Record<Action, string>>;
type Request = { action: "add"; form: Form } | { action: Action; device: Device };

interface Props {
  tab: "resources" | "network";
  guest: Guest;
  refusal: Refusal;
  /** Whether the first process is an application. Its image may be all that names it. */
  isApplication?: boolean;
}

export function DevicesTab({ tab, guest, refusal, isApplication }: Props) {
  const t = useText();
  const c = useContainerText();
  const session = useSession();
  const { data: rows, error } = usePending(guest);
  const [request, setRequest] = useState<Request>();
  if (rows === undefined) return <Loading error={error} />;
  const devices = devicesOf(rows, LAYOUT).filter(({ kind }) => (kind === "nic") === (tab === "network"));
  const isRoot = session.state === "in" && session.user === "root@pam";
  const refusedFor = (form: Form) =>
    refusal(rightFor(form === "memory" || form === "cpu" || form === "nic" ? form : "disk")) ??
    (!isRoot && (form === "bind" || form === "dev") ? c.rootOnly : undefined);
  const common = { guest, config: nextSettingsOf(rows), onClose: () => setRequest(undefined) };
  const add = (form: Form) => setRequest({ action: "add", form });
  const imageActions = (device: Device): Items => {
    if (!(isApplication || "entrypoint" in common.config) || guest.state === "template") return {};
    if (device.key === "rootfs") return { update: c.image.update };
    return isPrevious(device) ? { revert: c.image.revert } : {};
  };
  const addButton =
    tab === "network" ? (
      <Act name={t.hardware.add} refused={refusedFor("nic")} onClick={() => add("nic")} />
    ) : (
      <Menu label={t.hardware.add} isDisabled={refusedFor("mp") !== undefined}>
        {(["mp", "bind", "dev"] as const).map((form) => (
          <DropdownItem
            key={form}
            isDisabled={refusedFor(form) !== undefined}
            description={refusedFor(form)}
            onClick={() => add(form)}
          >
            {c.kinds[form]}
          </DropdownItem>
        ))}
      </Menu>
    );
  return (
    <Panel title={t.tab[tab]} aside={guest.state !== "template" && addButton}>
      {devices.length === 0 ? (
        <p className="kv-quiet">{c.noCards}</p>
      ) : (
        <DeviceTable
          guest={guest}
          rows={rows}
          devices={devices}
          nameOf={(device) => (isPrevious(device) ? c.image.previous : formName(formOf(device), t, c))}
          describe={(device, settings) => describe(device, settings, t, c)}
          refusedFor={(device) => refusedFor(formOf(device))}
          actions={(device, label, refused) =>
            device.next && (
              <Actions
                form={formOf(device)}
                leading={imageActions(device)}
                label={label}
                refused={refused}
                onChoose={(action) => setRequest({ action, device })}
              />
            )
          }
        />
      )}
      {request?.action === "add" && <DeviceForm {...common} rows={rows} form={request.form} />}
      {request?.action === "edit" && (
        <DeviceForm {...common} rows={rows} form={formOf(request.device)} editedKey={request.device.key} />
      )}
      {request?.action === "grow" && <GrowDialog {...common} disk={request.device.key} />}
      {request?.action === "move" && (
        <MoveDialog guest={guest} disk={request.device.key} toGuest={false} onClose={common.onClose} />
      )}
      {request?.action === "remove" && <RemoveDialog {...common} device={request.device} />}
      {request?.action === "update" && (
        <UpdateImageDialog {...common} hasPrevious={devices.some(isPrevious)} />
      )}
      {request?.action === "revert" && <RevertImageDialog {...common} volume={request.device.key} />}
    </Panel>
  );
}

interface ActionsProps {
  form: Form;
  leading: Items;
  label: string;
  refused: string | undefined;
  onChoose: (action: Action) => void;
}

function Actions({ form, leading, label, refused, onChoose }: ActionsProps) {
  const { hardware: h, options, guest, parts } = useText();
  const items: Record<Form, Items> = {
    memory: { edit: h.edit },
    cpu: { edit: h.edit },
    rootfs: { grow: h.grow, move: parts.move },
    mp: { edit: h.edit, grow: h.grow, move: parts.move, remove: h.detach },
    bind: { edit: h.edit, remove: h.detach },
    dev: { edit: h.edit, remove: h.remove },
    nic: { edit: h.edit, remove: h.remove },
    unused: { edit: h.attach, remove: h.destroy },
  };
  const own = Object.entries({ ...leading, ...items[form] }) as [Action, string][];
  const [first, name] = own[0] ?? ["edit", h.edit];
  return (
    <>
      <Act
        name={name}
        label={name === h.edit ? options.editOf(label) : `${name} ${label}`}
        refused={refused}
        onClick={() => onChoose(first)}
      />{" "}
      <Menu look="dots" label={guest.actionsOf(label)} isDisabled={refused !== undefined}>
        {own.map(([action, text]) => (
          <DropdownItem key={action} isDanger={text === h.destroy} onClick={() => onChoose(action)}>
            {text}
          </DropdownItem>
        ))}
      </Menu>
    </>
  );
}
