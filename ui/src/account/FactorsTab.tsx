/** Manages the user's second factors: authenticator apps, security keys and recovery keys. */

import { useState } from "react";
import { Button, Form } from "@patternfly/react-core";
import {
  addGenerator,
  addSecurityKey,
  makeRecoveryKeys,
  mustConfirm,
  removeFactor,
  useFactors,
} from "../api/account";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { base32, groupSecret, otpauthUri, SECRET_BYTES } from "./generator";
import { Failure, Field, ShownOnce, useAttempt } from "../shell/form";
import { QrCode } from "../shell/QrCode";

export function FactorsTab({ user, issuer }: { user: string; issuer: string }) {
  const { t, language } = useLanguage();
  const factors = useFactors(user);
  const { failure, working, attempt } = useAttempt();
  const [password, setPassword] = useState("");
  const [secret, setSecret] = useState<string>();
  const [recoveryKeys, setRecoveryKeys] = useState<string[]>();
  const [addingKey, setAddingKey] = useState(false);
  const confirmation = mustConfirm(user) ? password : undefined;
  const confirmed = confirmation === undefined || confirmation !== "";
  const rows = factors.data ?? [];
  const typeNames: Record<string, string> = {
    totp: t.account.generator,
    webauthn: t.account.securityKey,
    recovery: t.account.keys,
  };
  const typeName = (type: string) => typeNames[type] ?? type;
  return (
    <div className="kv-account">
      <p className="kv-quiet">{t.account.factorsText}</p>
      <Failure text={failure ?? factors.error?.message} />
      {mustConfirm(user) && (
        <Field
          id="confirm"
          label={t.account.confirm}
          value={password}
          onChange={setPassword}
          secret="current-password"
        />
      )}
      {rows.length > 0 ? (
        <table className="kv-table">
          <thead className="kv-sr">
            <tr>
              <th scope="col">{t.account.factor}</th>
              <th scope="col">{t.account.added}</th>
              <th scope="col">{t.account.remove}</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((factor) => (
              <tr key={factor.id}>
                <th scope="row">{[typeName(factor.type), factor.description].filter(Boolean).join(": ")}</th>
                <td className="kv-quiet">{moment(factor.created, language, new Date())}</td>
                <td className="kv-number">
                  <Button
                    size="sm"
                    variant="secondary"
                    isDanger
                    isDisabled={working || !confirmed}
                    aria-label={t.account.removeThing(factor.description || typeName(factor.type))}
                    onClick={() => void attempt(() => removeFactor(user, factor.id, confirmation))}
                  >
                    {t.account.remove}
                  </Button>
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      ) : (
        factors.data && <p>{t.account.noFactor}</p>
      )}
      {recoveryKeys && (
        <ShownOnce title={t.account.keysMade} text={recoveryKeys.join("\n")} label={t.account.keys} />
      )}
      {addingKey ? (
        <NewSecurityKey user={user} password={confirmation} onDone={() => setAddingKey(false)} />
      ) : secret === undefined ? (
        <div className="kv-actions kv-left">
          <Button
            size="sm"
            onClick={() => {
              setRecoveryKeys(undefined);
              setSecret(base32(crypto.getRandomValues(new Uint8Array(SECRET_BYTES))));
            }}
          >
            {t.account.addGenerator}
          </Button>
          <Button
            size="sm"
            variant="secondary"
            onClick={() => {
              setRecoveryKeys(undefined);
              setAddingKey(true);
            }}
          >
            {t.account.addKey}
          </Button>
          <Button
            size="sm"
            variant="secondary"
            isDisabled={working || !confirmed}
            onClick={() =>
              void attempt(async () => setRecoveryKeys(await makeRecoveryKeys(user, confirmation)))
            }
          >
            {t.account.makeKeys}
          </Button>
        </div>
      ) : (
        <NewAuthenticator
          user={user}
          secret={secret}
          issuer={issuer}
          password={confirmation}
          onDone={() => setSecret(undefined)}
        />
      )}
    </div>
  );
}

interface NewFactorProps {
  user: string;
  secret: string;
  issuer: string;
  password: string | undefined;
  onDone: () => void;
}

function NewAuthenticator({ user, secret, issuer, password, onDone }: NewFactorProps) {
  const { t } = useLanguage();
  const { failure, working, attempt } = useAttempt();
  const [description, setDescription] = useState("");
  const [value, setValue] = useState("");
  const uri = otpauthUri(user, secret, issuer);
  const submit = async () => {
    if (await attempt(() => addGenerator(user, { uri, value: value.trim(), description }, password)))
      onDone();
  };
  return (
    <Form
      className="kv-generator"
      onSubmit={(event) => {
        event.preventDefault();
        void submit();
      }}
    >
      <div className="kv-scan">
        <QrCode text={uri} label={t.account.qr} />
        <div>
          <p>{t.account.scan}</p>
          <p className="kv-mono">{groupSecret(secret)}</p>
        </div>
      </div>
      <Failure text={failure} />
      <Field id="description" label={t.account.description} value={description} onChange={setDescription} />
      <Field id="value" label={t.account.shownNow} value={value} onChange={setValue} holds="whole" />
      <div className="kv-actions kv-left">
        <Button
          type="submit"
          size="sm"
          isLoading={working}
          isDisabled={working || value.trim() === "" || password === ""}
        >
          {t.account.add}
        </Button>
        <Button size="sm" variant="link" onClick={onDone}>
          {t.cancel}
        </Button>
      </div>
    </Form>
  );
}

function NewSecurityKey({ user, password, onDone }: Pick<NewFactorProps, "user" | "password" | "onDone">) {
  const { t } = useLanguage();
  const { failure, working, attempt } = useAttempt();
  const [description, setDescription] = useState("");
  const submit = async () => {
    if (await attempt(() => addSecurityKey(user, description, password))) onDone();
  };
  return (
    <Form
      className="kv-generator"
      onSubmit={(event) => {
        event.preventDefault();
        void submit();
      }}
    >
      <p>{t.account.keyText}</p>
      <Failure text={failure} />
      <Field id="description" label={t.account.keyName} value={description} onChange={setDescription} />
      <div className="kv-actions kv-left">
        <Button type="submit" size="sm" isLoading={working} isDisabled={working || password === ""}>
          {t.account.add}
        </Button>
        <Button size="sm" variant="link" onClick={onDone}>
          {t.cancel}
        </Button>
      </div>
    </Form>
  );
}
