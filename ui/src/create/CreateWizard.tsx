/**
 * The wizard that creates a VM.
 * If the server rejects a parameter, the wizard returns to that field and shows the error.
 */

import { useEffect, useState } from "react";
import { Alert, Button, Form, Modal, ModalBody, ModalFooter, ModalHeader } from "@patternfly/react-core";
import { createFittingVm, nextId } from "../api/guest";
import { useIsos } from "../api/launch";
import { DeviceFacts } from "../hardware/DeviceFacts";
import { DEFAULT_DISK, diskValue, isDiskImage } from "../hardware/disk";
import { cdValue } from "../hardware/drives";
import { DEFAULT_NIC } from "../hardware/fields";
import { useText } from "../i18n/text";
import { useBridgeChoice } from "../networks/useBridgeChoice";
import { systemNames } from "../options/systems";
import { CheckField } from "../shell/fields";
import { DialogFailure, hasUnparsableField, useAttempt } from "../shell/form";
import { goTo } from "../shell/route";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import { withIso } from "./iso";
import { stepProblem, settingsOf, stepOf, STEPS, type Draft, type Step } from "./model";
import { StepFields } from "./StepFields";

const PARAMETERS = [
  ...[
    "vmid",
    "name",
    "onboot",
    "ostype",
    "ide0",
    "ide2",
    "agent",
    "serial0",
    "sockets",
    "cores",
    "cpu",
    "cpulimit",
    "memory",
    "balloon",
  ],
  ...["net0", "scsi0", "scsi1", "scsi2", "scsi3", "sata0", "sata1", "sata2", "sata3"],
];

export default function CreateWizard({
  cluster,
  node,
  source,
  name = "",
  onClose,
}: {
  cluster: Cluster;
  node: string;
  /** The ISO image or disk image that the VM is made from. */
  source?: string;
  /** The name that the user has typed into the short dialog. */
  name?: string;
  onClose: () => void;
}) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [step, setStep] = useState<Step>("general");
  const [start, setStart] = useState(false);
  const [entered, setDraft] = useState<Draft>(() => ({ ...initialDraft(node, source), name }));
  const draft = useProposedBridge(entered);
  // Each chosen image proposes its system once, so that the user can still choose another one.
  const { isos, isPending } = useIsos(draft.node);
  const iso = isos.find(({ volid }) => volid === draft.cd);
  const [proposedFor, setProposedFor] = useState<string>();
  if (iso?.volid !== proposedFor && (iso === undefined || !isPending)) {
    setProposedFor(iso?.volid);
    if (iso) setDraft(withIso(draft, iso, isos));
  }
  const { errors, attempt, failure, working } = useAttempt(...PARAMETERS);
  useEffect(() => {
    void nextId().then((vmid) => setDraft((before) => (before.vmid === "" ? { ...before, vmid } : before)));
  }, []);
  // `next` is based on the last rendered draft.
  // If the server has suggested a VM id since that render, keep the id.
  const change = (next: Draft) =>
    setDraft((before) => (next.vmid === draft.vmid ? { ...next, vmid: before.vmid } : next));
  // When the server rejects a different field than before, go to the step that contains that field.
  const invalidField = Object.keys(errors)[0];
  const [handledField, setHandledField] = useState<string>();
  if (invalidField !== handledField) {
    setHandledField(invalidField);
    if (invalidField !== undefined) setStep(stepOf(invalidField));
  }
  const stepIndex = STEPS.indexOf(step);
  const settings = settingsOf(draft, diskValue, cdValue);
  const config = Object.fromEntries(
    Object.entries(settings).flatMap(([key, value]) => (value === undefined ? [] : [[key, value] as const])),
  );
  // Escape also closes a dropdown, so it must not discard what the user has entered.
  const isTouched = stepIndex > 0 || draft.name !== "";
  const usedIds = cluster.guests.map(({ vmid }) => vmid);
  const firstIncomplete = STEPS.find((listedStep) => stepProblem(listedStep, draft, usedIds) !== undefined);
  const create = () =>
    attempt(async () => {
      follow(await createFittingVm(draft.node, { ...settings, start: start ? 1 : undefined }));
      onClose();
      goTo({ view: "guest", vmid: Number(draft.vmid) });
    });
  const next = () => (step === "confirm" ? void create() : setStep(STEPS[stepIndex + 1] ?? "confirm"));
  return (
    <Modal
      isOpen
      className="kv-wizard-box"
      variant="medium"
      aria-labelledby="create-title"
      onEscapePress={() => isTouched || onClose()}
      onClose={onClose}
    >
      <ModalHeader title={t.wizard.title} labelId="create-title" />
      <ModalBody>
        <div className="kv-wizard">
          <ol className="kv-steps" aria-label={t.wizard.steps}>
            {STEPS.map((listedStep) => (
              <li
                key={listedStep}
                data-wrong={Object.keys(errors).some((name) => stepOf(name) === listedStep)}
              >
                <button
                  type="button"
                  aria-current={listedStep === step ? "step" : undefined}
                  disabled={
                    firstIncomplete !== undefined &&
                    STEPS.indexOf(listedStep) > STEPS.indexOf(firstIncomplete)
                  }
                  onClick={() => setStep(listedStep)}
                >
                  {t.wizard.names[listedStep]}
                </button>
              </li>
            ))}
          </ol>
          <Form
            id="create-form"
            onSubmit={(event) => {
              event.preventDefault();
              if (
                stepProblem(step, draft, usedIds) === undefined &&
                !working &&
                !hasUnparsableField(event.currentTarget)
              )
                next();
            }}
          >
            {step === "confirm" ? (
              <>
                <DeviceFacts
                  config={config}
                  first={[
                    [t.node, draft.node],
                    [t.backup.vmid, draft.vmid],
                    [t.options.names.name, draft.name],
                    [
                      t.options.names.ostype,
                      systemNames(t).find(({ value }) => value === draft.ostype)?.label,
                    ],
                  ]}
                />
                <CheckField id="start" label={t.wizard.start} checked={start} onChange={setStart} />
              </>
            ) : (
              <StepFields {...{ step, draft, cluster, isos, errors }} onChange={change} />
            )}
            {!cluster.quorate && <Alert isInline variant="warning" title={t.quorum.actionRefused} />}
          </Form>
        </div>
      </ModalBody>
      <DialogFailure text={failure} />
      <ModalFooter>
        <Button
          type="submit"
          form="create-form"
          isLoading={working}
          isDisabled={
            working ||
            stepProblem(step, draft, usedIds) !== undefined ||
            (step === "confirm" && !cluster.quorate)
          }
        >
          {step === "confirm" ? t.wizard.create : t.wizard.next}
        </Button>
        <Button
          variant="secondary"
          isDisabled={stepIndex === 0}
          onClick={() => setStep(STEPS[stepIndex - 1] ?? "general")}
        >
          {t.wizard.back}
        </Button>
        <Button variant="link" onClick={onClose}>
          {t.cancel}
        </Button>
      </ModalFooter>
    </Modal>
  );
}

const USUAL_NIC = { ...DEFAULT_NIC, options: { bridge: "vmbr0" } };

/** Connects the untouched card to another bridge or a network, if the node has no vmbr0. */
function useProposedBridge(draft: Draft): Draft {
  const { options, first } = useBridgeChoice(draft.node);
  const hasUsual = options.some(({ value }) => value === USUAL_NIC.options.bridge);
  if (draft.nic !== USUAL_NIC || hasUsual || first === undefined) return draft;
  return { ...draft, nic: { ...USUAL_NIC, options: { bridge: first } } };
}

function initialDraft(node: string, source = ""): Draft {
  const isDisk = isDiskImage(source);
  return {
    node,
    vmid: "",
    name: "",
    onboot: true,
    ostype: "l26",
    cd: isDisk ? "" : source,
    drivers: "",
    agent: true,
    serial: false,
    disks: [isDisk ? { ...DEFAULT_DISK, image: source } : DEFAULT_DISK],
    cpu: { sockets: "1", cores: "2", type: "", limit: "" },
    memory: "2048",
    balloon: "",
    nic: USUAL_NIC,
  };
}
