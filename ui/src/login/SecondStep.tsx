/** The second step of a login: a security key, a one-time password, or a recovery key. */

import { useState } from "react";
import { Alert, Button, Form, FormGroup, FormHelperText, TextInput } from "@patternfly/react-core";
import { isUnanswered } from "../api/client";
import { signChallenge } from "../api/securityKeys";
import { answerChallenge, usableFactors, type Challenge, type FactorType } from "../api/session";
import { useText } from "../i18n/text";
import { laterView } from "../shell/later";

const NewGenerator = laterView(async () => (await import("./NewGenerator")).default);

export function SecondStep({ challenge, onBack }: { challenge: Challenge; onBack: () => void }) {
  const t = useText();
  const factors = usableFactors(challenge);
  const [factor, setFactor] = useState<FactorType>(factors[0] ?? "recovery");
  const [value, setValue] = useState("");
  const [failure, setFailure] = useState<string>();
  const [working, setWorking] = useState(false);

  const submit = async () => {
    setWorking(true);
    setFailure(undefined);
    try {
      const keyOptions = factor === "webauthn" ? challenge.webauthn : undefined;
      await answerChallenge(challenge, factor, keyOptions ? await signChallenge(keyOptions) : value);
    } catch (error) {
      const unreachable = isUnanswered(error);
      setFailure(unreachable ? t.login.unreachable : (error as Error).message);
      setValue("");
      setWorking(false);
    }
  };
  return (
    <Form
      onSubmit={(event) => {
        event.preventDefault();
        void submit();
      }}
    >
      {failure && <Alert isInline variant="danger" title={failure} role="alert" />}
      {challenge.setup && <NewGenerator uri={challenge.setup} />}
      {factor === "webauthn" ? (
        <p>{t.login.keyHint}</p>
      ) : (
        <FormGroup label={t.login.proof[factor]} fieldId="proof">
          <TextInput
            key={factor}
            id="proof"
            autoFocus
            isRequired
            autoComplete={factor === "totp" ? "one-time-code" : "off"}
            inputMode={factor === "totp" ? "numeric" : "text"}
            spellCheck={false}
            value={value}
            onChange={(_, text) => setValue(text)}
          />
          <FormHelperText>
            {factor === "totp"
              ? t.login.totpHint
              : challenge.recovery === "low"
                ? t.login.recoveryLow
                : t.login.recoveryHint}
          </FormHelperText>
        </FormGroup>
      )}
      <Button
        type="submit"
        isBlock
        isLoading={working}
        isDisabled={working || (factor !== "webauthn" && value.trim() === "")}
      >
        {working ? t.login.working : factor === "webauthn" ? t.login.proof.webauthn : t.login.submit}
      </Button>
      <div className="kv-ways">
        {factors
          .filter((other) => other !== factor)
          .map((other) => (
            <Button
              key={other}
              variant="link"
              isInline
              onClick={() => {
                setFactor(other);
                setValue("");
                setFailure(undefined);
              }}
            >
              {t.login.instead[other]}
            </Button>
          ))}
        <Button variant="link" isInline onClick={onBack}>
          {t.login.back}
        </Button>
      </div>
    </Form>
  );
}
