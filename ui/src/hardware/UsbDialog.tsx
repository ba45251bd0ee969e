/** Passes a USB device of the guest's node to the guest. */

import { useState } from "react";
import { setOptions, useUsbDevices, type PendingRow } from "../api/guest";
import { useMappings } from "../api/mappings";
import { useSession } from "../api/session";
import { previewSettings } from "../api/previews";
import { ReadFailure } from "../errors/Failure";
import { freeKey } from "../guest/properties";
import { useDeviceText } from "../i18n/devices";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { useAttempt } from "../shell/form";
import type { Guest } from "../tree/model";
import { nextSettingsOf, usedKeysOf } from "./model";

const HUB_CLASS = 9;

interface Props {
  guest: Guest;
  rows: readonly PendingRow[];
  onClose: () => void;
}

export function UsbDialog({ guest, rows, onClose }: Props) {
  const t = useText();
  const { usb: texts } = t.parts;
  const [d, session] = [useDeviceText(), useSession()];
  const { data, error } = useUsbDevices(guest.node, session.state === "in" && session.user === "root@pam");
  const mappings = (useMappings("usb").data ?? []).map(({ id }) => ({
    value: `mapping=${id}`,
    label: d.mapping(id),
  }));
  const devices = (data ?? [])
    .filter((device) => device.class !== HUB_CLASS && device.usbpath !== undefined)
    .map(({ busnum, usbpath = "", vendid, prodid, manufacturer, product }) => ({
      port: `${busnum}-${usbpath}`,
      id: `${vendid}:${prodid}`,
      name: [manufacturer, product].filter(Boolean).join(" "),
    }));
  const [port, setPort] = useState<string>();
  const [prefersPort, setPrefersPort] = useState(false);
  const device = port === undefined ? devices[0] : devices.find((each) => each.port === port);
  const mapping = device
    ? undefined
    : (port === undefined ? mappings[0] : mappings.find(({ value }) => value === port))?.value;
  // Only the port tells two devices of the same model apart.
  const hasTwin = devices.some((each) => each !== device && each.id === device?.id);
  const byPort = prefersPort || hasTwin;
  const key = freeKey("usb", usedKeysOf(rows));
  const { errors, attempt, ...state } = useAttempt(key);
  const submit = () =>
    attempt(async (ask) => {
      const value = device ? `host=${byPort ? device.port : device.id}` : mapping;
      if (value === undefined) return;
      ask(await previewSettings(guest, { [key]: value }));
      await setOptions(guest, { [key]: value, digest: nextSettingsOf(rows).digest });
      onClose();
    });
  return (
    <Dialog
      title={t.hardware.addOf(t.hardware.others.usb)}
      attempt={state}
      submit={t.hardware.add}
      ready={(device ?? mapping) !== undefined}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{texts.text(guest.node)}</p>
      {error && <ReadFailure error={error} />}
      {data && devices.length === 0 && <p className="kv-quiet">{texts.none(guest.node)}</p>}
      {devices.length + mappings.length > 0 && (
        <SelectField
          id="usb"
          label={texts.device}
          value={device?.port ?? mapping ?? port ?? ""}
          options={[
            ...devices.map((each) => ({
              value: each.port,
              label: `${each.name} (${each.id}, ${texts.port(each.port)})`.trim(),
            })),
            ...mappings,
          ]}
          onChange={setPort}
          hint={hasTwin ? texts.twin : undefined}
          error={errors[key]}
        />
      )}
      {device && !hasTwin && (
        <CheckField
          id="by-port"
          label={texts.byPort}
          description={texts.byPortText}
          checked={prefersPort}
          onChange={setPrefersPort}
        />
      )}
    </Dialog>
  );
}
