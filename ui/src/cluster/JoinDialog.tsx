/** Joins a cluster with the join information or the token from a member. */

import { useState } from "react";
import {
  Alert,
  Button,
  Checkbox,
  FormGroup,
  Modal,
  ModalBody,
  ModalFooter,
  ModalHeader,
} from "@patternfly/react-core";
import { joinCluster, fetchFingerprint, useNetwork } from "../api/cluster";
import { expectNewKeys } from "../api/session";
import { useText } from "../i18n/text";
import { Field, Help, useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { LINK_NAMES } from "./CreateDialog";
import { Dialog } from "../shell/Dialog";
import { readInvitation, type Invitation } from "./invitation";
import { JoinProgress } from "./JoinProgress";
import { LinkFields } from "./LinkFields";
import { linkParameters, linksTo, nodeAddresses, type Link } from "./links";

interface Props {
  /** This node, and its number of guests. */
  node: string;
  guestCount: number;
  onClose: () => void;
}

export function JoinDialog({ node, guestCount, onClose }: Props) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [upid, setUpid] = useState<string>();
  const [clusterName, setClusterName] = useState<string>();
  if (upid === undefined) {
    const onStarted = (task: string, cluster: string | undefined) => {
      setClusterName(cluster);
      setUpid(task);
    };
    return <JoinForm node={node} guestCount={guestCount} onStarted={onStarted} onClose={onClose} />;
  }
  const close = () => {
    follow(upid);
    onClose();
  };
  return (
    <Modal isOpen variant="medium" aria-labelledby="join-title" onClose={close}>
      <ModalHeader title={t.join.submit(clusterName)} labelId="join-title" />
      <ModalBody>
        <JoinProgress node={node} upid={upid} />
      </ModalBody>
      <ModalFooter>
        <Button variant="link" onClick={close}>
          {t.join.close}
        </Button>
      </ModalFooter>
    </Modal>
  );
}

interface FormProps extends Props {
  onStarted: (upid: string, cluster: string | undefined) => void;
}

function JoinForm({ node, guestCount, onStarted, onClose }: FormProps) {
  const t = useText();
  const addresses = nodeAddresses(useNetwork(node).data ?? []);
  const [assisted, setAssisted] = useState(true);
  const [pasted, setPasted] = useState("");
  const [manual, setManual] = useState({ address: "", fingerprint: "" });
  const [password, setPassword] = useState("");
  const [keepGuests, setKeepGuests] = useState(false);
  const [renumber, setRenumber] = useState(false);
  const [editedLinks, setEditedLinks] = useState<Link[]>();
  const { errors, attempt, ...state } = useAttempt(
    "hostname",
    "fingerprint",
    "password",
    "token",
    ...LINK_NAMES,
  );

  const invitation = assisted ? readInvitation(pasted) : manualInvitation(manual.address, manual.fingerprint);
  const unreadable = assisted && pasted.trim() !== "" && !invitation ? t.join.unreadable : undefined;
  const links =
    editedLinks ??
    (invitation && assisted
      ? linksTo(invitation.links, addresses)
      : [{ number: 0, address: "", priority: "" }]);
  const hasAddress = invitation !== undefined && invitation.address !== "";
  const ready = hasAddress && (invitation.token !== undefined || password !== "");
  const submit = () =>
    attempt(async () => {
      if (!invitation) return;
      expectNewKeys();
      const { address: hostname, fingerprint, token, cluster } = invitation;
      const secret = { token, password: token === undefined ? password : undefined };
      const upid = await joinCluster({
        hostname,
        fingerprint,
        ...secret,
        keepGuests,
        renumber,
        links: linkParameters(links),
      });
      onStarted(upid, cluster);
    });
  return (
    <Dialog
      title={t.join.title}
      attempt={state}
      submit={t.join.submit(invitation?.cluster)}
      ready={ready}
      large
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Checkbox
        id="assisted"
        label={t.join.assisted}
        isChecked={assisted}
        onChange={(_, checked) => {
          setAssisted(checked);
          setEditedLinks(undefined);
        }}
      />
      {assisted ? (
        <>
          <FormGroup label={t.join.paste} fieldId="pasted">
            <textarea
              id="pasted"
              className="kv-coded"
              rows={4}
              spellCheck={false}
              autoComplete="off"
              autoFocus
              value={pasted}
              aria-describedby="pasted-help"
              onChange={(event) => {
                setPasted(event.target.value);
                setEditedLinks(undefined);
              }}
            />
            <Help id="pasted" hint={t.join.pasteHint} error={errors.token ?? unreadable} />
          </FormGroup>
          {invitation && <InvitationFacts invitation={invitation} errors={errors} />}
        </>
      ) : (
        <ManualFields peer={manual} errors={errors} onChange={setManual} />
      )}
      {invitation?.token === undefined && (
        <Field
          id="join-password"
          label={t.join.password}
          value={password}
          onChange={setPassword}
          secret="off"
          hint={invitation && t.join.passwordHint(invitation.address)}
          error={errors.password}
        />
      )}
      {invitation && (
        <LinkFields
          links={links}
          addresses={addresses}
          errors={errors}
          onChange={setEditedLinks}
          {...(assisted ? { peers: invitation.links } : {})}
        />
      )}
      {guestCount > 0 && (
        <Alert isInline variant="warning" title={t.join.guests(guestCount)}>
          <p>{t.join.guestsText}</p>
          <Checkbox
            id="keep-guests"
            label={t.join.keepGuests}
            isChecked={keepGuests}
            onChange={(_, checked) => setKeepGuests(checked)}
          />
          {keepGuests && (renumber || state.failure?.coded?.code === "join-ids-taken") && (
            <Checkbox
              id="renumber"
              label={t.join.renumber}
              isChecked={renumber}
              onChange={(_, checked) => setRenumber(checked)}
            />
          )}
        </Alert>
      )}
      <p className="kv-quiet">{t.join.replaced}</p>
    </Dialog>
  );
}

function InvitationFacts({
  invitation,
  errors,
}: {
  invitation: Invitation;
  errors: Readonly<Record<string, string>>;
}) {
  const t = useText();
  return (
    <div>
      <Facts
        facts={[
          [t.cluster.name, invitation.cluster],
          [t.cluster.peer, <span className="kv-mono">{invitation.address}</span>],
          [t.cluster.fingerprint, <span className="kv-mono">{invitation.fingerprint}</span>],
          [t.join.password, invitation.token && t.join.tokenStands],
        ]}
      />
      <Help id="told" error={errors.hostname ?? errors.fingerprint} />
    </div>
  );
}

interface ManualFieldsProps {
  peer: { address: string; fingerprint: string };
  errors: Readonly<Record<string, string>>;
  onChange: (peer: { address: string; fingerprint: string }) => void;
}

/**
 * The fields for a join without join information.
 * The user enters a member's address and checks its fingerprint.
 */
function ManualFields({ peer, errors, onChange }: ManualFieldsProps) {
  const t = useText();
  const request = useAttempt();
  const showFingerprint = () =>
    request.attempt(async () => onChange({ ...peer, fingerprint: await fetchFingerprint(peer.address) }));
  return (
    <>
      <Field
        id="hostname"
        label={t.cluster.peer}
        value={peer.address}
        onChange={(address) => onChange({ ...peer, address: address.trim() })}
        error={errors.hostname}
      />
      <div className="kv-token-row">
        <Field
          id="fingerprint"
          label={t.cluster.fingerprint}
          value={peer.fingerprint}
          onChange={(fingerprint) => onChange({ ...peer, fingerprint: fingerprint.trim() })}
          hint={t.join.compare}
          error={errors.fingerprint ?? request.failure?.message}
        />
        <Button
          variant="secondary"
          isDisabled={peer.address === "" || request.working}
          isLoading={request.working}
          onClick={() => void showFingerprint()}
        >
          {t.join.askFingerprint}
        </Button>
      </div>
    </>
  );
}

function manualInvitation(address: string, fingerprint: string): Invitation | undefined {
  if (address === "" || fingerprint === "") return undefined;
  return { address, fingerprint, links: new Map(), cluster: undefined, token: undefined };
}
