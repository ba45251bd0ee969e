/** Lists a guest's memory, processors, drives and network cards in words, and all its settings on demand. */

import type { GuestConfig } from "../api/types";
import { ConfigTable } from "../guest/ConfigTable";
import { useText } from "../i18n/text";
import { Facts, type Fact } from "../shell/parts";
import { describe, nameOf } from "./describe";
import { devicesOf, type DeviceKind } from "./model";

const BUILT_IN: readonly DeviceKind[] = ["memory", "cpu"];
const NUMBERED: readonly DeviceKind[] = ["cd", "disk", "nic"];

/** `first` has the facts that stand before the devices. */
export function DeviceFacts({ config, first = [] }: { config: GuestConfig; first?: Fact[] }) {
  const t = useText();
  const devices = devicesOf(Object.entries(config).map(([key, value]) => ({ key, value })));
  const facts = devices.flatMap((device): Fact[] => {
    const { kind, key, current = {} } = device;
    if (BUILT_IN.includes(kind)) return [[nameOf(device, t), describe(kind, key, current, t)]];
    return NUMBERED.includes(kind) ? [[`${nameOf(device, t)} ${key}`, describe(kind, key, current, t)]] : [];
  });
  return <ConfigFacts config={config} facts={[...first, ...facts]} />;
}

export function ConfigFacts({ config, facts }: { config: GuestConfig; facts: Fact[] }) {
  const t = useText();
  return (
    <>
      <Facts facts={facts} />
      <details className="kv-more">
        <summary>{t.guest.allSettings}</summary>
        <ConfigTable config={config} />
      </details>
    </>
  );
}
