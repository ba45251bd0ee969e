/**
 * The dialogs that set up and remove the QDevice.
 * The setup is done by hand, or over SSH once the user has checked the host key.
 */

import { useState } from "react";
import {
  Checkbox,
  Button,
  ClipboardCopy,
  FormGroup,
  FormSelect,
  FormSelectOption,
  Radio,
} from "@patternfly/react-core";
import { removeDevice, setUpDevice, fetchHostKey } from "../api/cluster";
import { useTaskReport } from "../api/taskStream";
import { useText } from "../i18n/text";
import { Field, Help, useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { Lines } from "../tasks/Lines";
import { readUpid } from "../tasks/model";
import { Dialog } from "../shell/Dialog";

const FINGERPRINT_COMMAND = "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub";

export function SetupDialog({ onClose }: { onClose: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [address, setAddress] = useState("");
  const [bySsh, setBySsh] = useState(true);
  const [password, setPassword] = useState("");
  const [install, setInstall] = useState(true);
  const [algorithm, setAlgorithm] = useState("");
  const [heuristics, setHeuristics] = useState("");
  const [hostkey, setHostkey] = useState<string>();
  const [commandsUpid, setCommandsUpid] = useState<string>();
  const [answer, setAnswer] = useState("");
  const { errors, attempt, ...state } = useAttempt("address", "password", "hostkey", "answer", "heuristics");
  const voteOptions = { algorithm, heuristics: heuristics.trim() };

  const startSetup = (setup: Parameters<typeof setUpDevice>[0]) =>
    attempt(async () => {
      follow(await setUpDevice(setup));
      onClose();
    });
  const showHostKey = () => attempt(async () => setHostkey(await fetchHostKey(address)));
  const fetchCommands = () =>
    attempt(async () => {
      setCommandsUpid(await setUpDevice({ address, manual: true }));
    });
  const step = !bySsh
    ? commandsUpid !== undefined
      ? {
          label: t.device.finish,
          ready: answer.trim() !== "",
          run: () => startSetup({ address, answer: answer.trim(), install, ...voteOptions }),
        }
      : { label: t.device.commands, ready: address !== "", run: fetchCommands }
    : hostkey === undefined
      ? { label: t.device.next, ready: address !== "" && password !== "", run: showHostKey }
      : {
          label: t.device.submit,
          ready: true,
          run: () => startSetup({ address, password, hostkey, install, ...voteOptions }),
        };
  const back = () => {
    setHostkey(undefined);
    setCommandsUpid(undefined);
  };
  const isSecondStep = hostkey !== undefined || commandsUpid !== undefined;
  return (
    <Dialog
      title={t.device.setup}
      attempt={state}
      submit={step.label}
      large
      ready={step.ready}
      onSubmit={() => void step.run()}
      onClose={onClose}
      more={
        isSecondStep && (
          <Button variant="secondary" onClick={back}>
            {t.device.back}
          </Button>
        )
      }
    >
      {!isSecondStep && <p>{t.device.text}</p>}
      <Field
        id="address"
        label={t.device.address}
        value={address}
        isDisabled={isSecondStep}
        onChange={(value) => setAddress(value.trim())}
        hint={t.device.addressHint}
        error={errors.address}
      />
      {!isSecondStep && (
        <FormGroup role="radiogroup" fieldId="way" label={t.device.way} isStack>
          <Radio
            id="way-ssh"
            name="way"
            label={t.device.ssh}
            isChecked={bySsh}
            onChange={() => setBySsh(true)}
          />
          <Radio
            id="way-hand"
            name="way"
            label={t.device.byHand}
            description={t.device.byHandText}
            isChecked={!bySsh}
            onChange={() => setBySsh(false)}
          />
        </FormGroup>
      )}
      {bySsh && !isSecondStep && (
        <Field
          id="device-password"
          label={t.device.password}
          value={password}
          onChange={setPassword}
          secret="off"
          error={errors.password}
        />
      )}
      {!isSecondStep && (
        <FormGroup label={t.device.algorithm} fieldId="algorithm">
          <FormSelect id="algorithm" value={algorithm} onChange={(_, value) => setAlgorithm(value)}>
            <FormSelectOption value="" label={t.device.byCount} />
            <FormSelectOption value="ffsplit" label={t.device.ffsplit} />
            <FormSelectOption value="lms" label={t.device.lms} />
          </FormSelect>
        </FormGroup>
      )}
      {!isSecondStep && (
        <Field
          id="heuristics"
          label={t.device.heuristics}
          value={heuristics}
          onChange={setHeuristics}
          hint={t.device.heuristicsHint}
          error={errors.heuristics}
        />
      )}
      {!isSecondStep && (
        <Checkbox
          id="install"
          label={t.device.install}
          isChecked={install}
          onChange={(_, on) => setInstall(on)}
        />
      )}
      {hostkey !== undefined && (
        <>
          <Facts facts={[[t.device.hostKey, <span className="kv-mono">{hostkey}</span>]]} />
          <p>{t.device.compare}</p>
          <ClipboardCopy isReadOnly hoverTip={t.cluster.copy} clickTip={t.cluster.copied}>
            {FINGERPRINT_COMMAND}
          </ClipboardCopy>
          <Help id="hostkey" error={errors.hostkey ?? errors.password ?? errors.heuristics} />
        </>
      )}
      {commandsUpid !== undefined && (
        <>
          <p>{t.device.commandsShown}</p>
          <Commands upid={commandsUpid} />
          <FormGroup label={t.device.answer} fieldId="answer">
            <textarea
              id="answer"
              className="kv-coded"
              rows={4}
              spellCheck={false}
              value={answer}
              onChange={(event) => setAnswer(event.target.value)}
            />
            <Help id="answer" error={errors.answer} />
          </FormGroup>
        </>
      )}
    </Dialog>
  );
}

function Commands({ upid }: { upid: string }) {
  const t = useText();
  const { lines } = useTaskReport(readUpid(upid)?.node ?? "", upid);
  return (
    <div className="kv-progress">
      <Lines lines={lines} label={t.device.commands} />
    </div>
  );
}

export function RemoveDeviceDialog({ isThirdVote, onClose }: { isThirdVote: boolean; onClose: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await removeDevice());
      onClose();
    });
  return (
    <Dialog
      title={t.device.removeTitle}
      attempt={state}
      submit={t.device.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.device.removeText}</p>
      {isThirdVote && <p>{t.device.lastTwo}</p>}
    </Dialog>
  );
}
