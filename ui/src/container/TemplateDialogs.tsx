/** The dialogs that put a template on a storage: from the image server, or from an OCI registry. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { downloadTemplate, listTags, pullImage, useCatalogue } from "../api/containers";
import { useContainerText } from "../i18n/containers";
import { useLanguage } from "../i18n/text";
import { bytes } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { FormDialog } from "../shell/FormDialog";
import { Loading } from "../shell/Loading";
import { useTaskFocus } from "../tasks/focus";
import { proposedTemplate, readReference } from "./model";

interface Props {
  node: string;
  storage: string;
  onClose: () => void;
}

export function CatalogueDialog({ node, storage, onClose }: Props) {
  const { t, language } = useLanguage();
  const c = useContainerText();
  const { follow } = useTaskFocus();
  const { data, error } = useCatalogue(node);
  const options = (data ?? []).map(({ template, headline, size }) => ({
    value: template,
    label: `${headline}, ${bytes(size, language)}`,
  }));
  return (
    <FormDialog
      title={c.catalogue.title(storage)}
      submit={t.files.fetch}
      initial={{ template: proposedTemplate([], data ?? []) }}
      fields={() => [
        {
          name: "template",
          label: c.create.template,
          kind: "select",
          options,
          hint: c.catalogue.text,
          isRequired: true,
        },
      ]}
      save={async ({ template = "" }) => follow(await downloadTemplate(node, storage, template))}
      onClose={onClose}
    >
      {data === undefined && <Loading error={error} />}
    </FormDialog>
  );
}

export function PullDialog({ node, storage, onClose }: Props) {
  const { pull: c } = useContainerText();
  const { follow } = useTaskFocus();
  const [typed, setTyped] = useState("");
  const [replace, setReplace] = useState(false);
  const [listed, setListed] = useState<{ repository: string; tags: string[] }>();
  const { errors, attempt, ...state } = useAttempt("reference");
  const { repository, tag = "latest" } = readReference(typed);
  const findTags = async () => setListed({ repository, tags: await listTags(node, repository) });
  const pull = async () => {
    follow(await pullImage(node, storage, `${repository}:${tag}`, replace));
    onClose();
  };
  return (
    <Dialog
      title={c.title(storage)}
      attempt={state}
      submit={c.submit}
      ready={repository !== ""}
      focus="#reference"
      onSubmit={() => void attempt(pull)}
      onClose={onClose}
      more={
        <Button
          variant="secondary"
          isDisabled={repository === "" || state.working}
          onClick={() => void attempt(findTags)}
        >
          {c.findTags}
        </Button>
      }
    >
      <Field
        id="reference"
        label={c.image}
        value={typed}
        onChange={setTyped}
        hint={c.imageHint}
        error={errors.reference}
      />
      {listed?.repository === repository && (
        <SelectField
          id="tag"
          label={c.tag}
          value={tag}
          options={plain(listed.tags)}
          onChange={(next) => setTyped(`${repository}:${next}`)}
        />
      )}
      <CheckField id="replace" label={c.replace} checked={replace} onChange={setReplace} />
    </Dialog>
  );
}
