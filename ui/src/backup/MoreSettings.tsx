/** The less common settings of a backup job, in a collapsible section. */

import { useState, type ReactNode } from "react";
import { useText } from "../i18n/text";
import { CheckField, SelectField } from "../shell/fields";
import { Field } from "../shell/form";

interface Props {
  /** Returns the props for the field of the named setting. */
  of: (name: string) => { id: string; value: string; onChange: (value: string) => void; error: string | undefined };
  flag: (name: string) => { id: string; checked: boolean; onChange: (on: boolean) => void };
  errors: Readonly<Record<string, string>>;
  children: ReactNode;
}

const HERE = [
  ...["id", "compress", "notes-template", "notification-mode", "mailto", "mailnotification"],
  ...["bwlimit", "ionice", "zstd", "lockwait", "stopwait", "script", "dumpdir"],
];

export function MoreSettings({ of, flag, errors, children }: Props) {
  const { backupJobs: t } = useText();
  const [isOpen, setOpen] = useState(false);
  const isWrong = HERE.some((name) => name in errors);
  const number = (name: "bwlimit" | "zstd" | "lockwait" | "stopwait", hint?: string) => (
    <Field {...of(name)} holds="whole" label={t[name]} hint={hint} />
  );
  return (
    <details className="kv-more" open={isOpen || isWrong} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{t.more}</summary>
      <div>
        <SelectField {...of("compress")} label={t.compress} options={options(t.compressions)} />
        <CheckField {...flag("repeat-missed")} label={t.repeatMissed} description={t.repeatMissedText} />
        <CheckField {...flag("protected")} label={t.protected} />
        <Field {...of("notes-template")} label={t.notes} hint={t.notesHint} />
        <SelectField {...of("notification-mode")} label={t.notify} options={options({ "": t.notifyModes.auto, ...without(t.notifyModes, "auto") })} />
        <Field {...of("mailto")} label={t.mailto} />
        <SelectField {...of("mailnotification")} label={t.mailWhen} options={options({ "": t.mailTimes.always, failure: t.mailTimes.failure })} />
        <div className="kv-pair">
          {number("bwlimit")}
          <Field {...of("ionice")} holds="whole" label={t.ionice} hint={t.ioniceHint} />
        </div>
        <div className="kv-pair">
          {number("lockwait")}
          {number("stopwait")}
        </div>
        {number("zstd", t.zstdHint)}
        <Field {...of("script")} label={t.script} hint={t.scriptHint} />
        <Field {...of("dumpdir")} label={t.dumpdir} hint={t.dumpdirHint} />
        {children}
      </div>
    </details>
  );
}

const options = (words: Readonly<Record<string, string>>) => Object.entries(words).map(([value, label]) => ({ value, label }));

function without(words: Readonly<Record<string, string>>, name: string): Readonly<Record<string, string>> {
  return Object.fromEntries(Object.entries(words).filter(([key]) => key !== name));
}
