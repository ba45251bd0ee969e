/** The less common settings of a backup job, in a collapsible section. */

import { useState, type ReactNode } from "react";
import { useText } from "../i18n/text";
import { CheckField, SelectField, toOptions } from "../shell/fields";
import { Field } from "../shell/form";

interface Props {
  /** Returns the props for the field of the named setting. */
  fieldProps: (name: string) => {
    id: string;
    value: string;
    onChange: (value: string) => void;
    error: string | undefined;
  };
  flagProps: (name: string) => { id: string; checked: boolean; onChange: (on: boolean) => void };
  errors: Readonly<Record<string, string>>;
  children: ReactNode;
}

/** The fields in this section. An error in one of them opens the section. */
const FIELD_NAMES = [
  ...["id", "compress", "notes-template", "notification-mode", "mailto", "mailnotification"],
  ...["bwlimit", "ionice", "zstd", "lockwait", "stopwait", "script", "dumpdir"],
  ...["restore-test-days", "second-prune-backups"],
];

export function MoreSettings({ fieldProps, flagProps, errors, children }: Props) {
  const { backupJobs: t } = useText();
  const [isOpen, setOpen] = useState(false);
  const hasError = FIELD_NAMES.some((name) => name in errors);
  const numberField = (name: "bwlimit" | "zstd" | "lockwait" | "stopwait", hint?: string) => (
    <Field {...fieldProps(name)} holds="whole" label={t[name]} hint={hint} />
  );
  return (
    <details
      className="kv-more"
      open={isOpen || hasError}
      onToggle={(event) => setOpen(event.currentTarget.open)}
    >
      <summary>{t.more}</summary>
      <div>
        {children}
        <SelectField {...fieldProps("compress")} label={t.compress} options={toOptions(t.compressions)} />
        <CheckField {...flagProps("repeat-missed")} label={t.repeatMissed} description={t.repeatMissedText} />
        <CheckField {...flagProps("protected")} label={t.protected} />
        <Field {...fieldProps("notes-template")} label={t.notes} hint={t.notesHint} />
        <SelectField
          {...fieldProps("notification-mode")}
          label={t.notify}
          options={toOptions({ "": t.notifyModes.auto, ...without(t.notifyModes, "auto") })}
        />
        <Field {...fieldProps("mailto")} label={t.mailto} />
        <SelectField
          {...fieldProps("mailnotification")}
          label={t.mailWhen}
          options={toOptions({ "": t.mailTimes.always, failure: t.mailTimes.failure })}
        />
        <div className="kv-pair">
          {numberField("bwlimit")}
          <Field {...fieldProps("ionice")} holds="whole" label={t.ionice} hint={t.ioniceHint} />
        </div>
        <div className="kv-pair">
          {numberField("lockwait")}
          {numberField("stopwait")}
        </div>
        {numberField("zstd", t.zstdHint)}
        <Field {...fieldProps("script")} label={t.script} hint={t.scriptHint} />
        <Field {...fieldProps("dumpdir")} label={t.dumpdir} hint={t.dumpdirHint} />
      </div>
    </details>
  );
}

function without(labels: Readonly<Record<string, string>>, name: string): Readonly<Record<string, string>> {
  return Object.fromEntries(Object.entries(labels).filter(([key]) => key !== name));
}
