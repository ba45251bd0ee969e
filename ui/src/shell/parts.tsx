/** Components that every view uses: a card, a list of facts, a usage bar. */

import type { ReactNode } from "react";
import { Button, Tooltip } from "@patternfly/react-core";
import { useLanguage } from "../i18n/text";
import { bytes, percent } from "../i18n/units";

/** A box with a title. */
export function Panel({ title, aside, children }: { title: string; aside?: ReactNode; children: ReactNode }) {
  return (
    <section className="kv-panel" aria-label={title}>
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

export type Fact = readonly [name: string, value: ReactNode];

/** A list of names and values. Facts without a value are left out. `isWide` allows two columns. */
export function Facts({ facts, isWide = false }: { facts: Fact[]; isWide?: boolean }) {
  return (
    <dl className="kv-facts" data-wide={isWide}>
      {facts
        .filter(([, value]) => value !== undefined && value !== null && value !== "")
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

interface UsageProps {
  share: number;
  text: string;
  name: string;
  /** Whether the bar turns amber at 80 % and red at 95 %. */
  warns?: boolean;
}

/** Shows a fraction (0 to 1) as a bar with a label. */
export function Usage({ share, text, name, warns = true }: UsageProps) {
  const clamped = Math.min(1, Math.max(0, share));
  const level = clamped >= 0.95 ? "full" : clamped >= 0.8 ? "tight" : "fine";
  return (
    <span className="kv-usage" data-level={warns ? level : "fine"}>
      <span
        className="kv-meter"
        role="meter"
        aria-label={name}
        aria-valuemin={0}
        aria-valuemax={100}
        aria-valuenow={Math.round(clamped * 100)}
        aria-valuetext={text}
      >
        <span style={{ width: `${clamped * 100}%` }} />
      </span>
      <span>{text}</span>
    </span>
  );
}

/** A usage bar for CPU load. `share` (0 to 1) is the load across all `cpus`. */
export function CpuUsage({ share, cpus }: { share: number | undefined; cpus: number | undefined }) {
  const { t, language } = useLanguage();
  if (share === undefined || cpus === undefined) return null;
  return <Usage name={t.fact.cpu} share={share} text={t.fact.ofCpus(percent(share, language), cpus)} />;
}

/** A usage bar for memory or disk space, in bytes. */
export function ByteUsage({
  name,
  used,
  total,
  warns,
}: {
  name: string;
  used: number | undefined;
  total: number | undefined;
  warns?: boolean;
}) {
  const { t, language } = useLanguage();
  if (used === undefined || !total) return null;
  const text = t.fact.ofBytes(bytes(used, language), bytes(total, language));
  return <Usage name={name} share={used / total} text={text} warns={warns} />;
}

interface ActProps {
  name: string;
  /** A longer name for screen readers, if several buttons have the same label. */
  label?: string;
  primary?: boolean;
  refused?: string | undefined;
  onClick: () => void;
}

/** A small button. If it is disabled, it says why. */
export function Act({ name, label, primary = false, refused, onClick }: ActProps) {
  const button = (
    <Button
      size="sm"
      aria-label={label}
      variant={primary ? "primary" : "secondary"}
      isAriaDisabled={refused !== undefined}
      onClick={refused === undefined ? onClick : undefined}
    >
      {name}
    </Button>
  );
  return refused === undefined ? button : <Tooltip content={refused}>{button}</Tooltip>;
}
