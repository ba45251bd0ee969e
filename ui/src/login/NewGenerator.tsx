/** Shows the generator that a user must set up, because the realm demands a second factor. */

import { groupSecret } from "../account/generator";
import { useText } from "../i18n/text";
import { QrCode } from "../shell/QrCode";

export default function NewGenerator({ uri }: { uri: string }) {
  const t = useText();
  const secret = new URLSearchParams(uri.split("?")[1]).get("secret") ?? "";
  return (
    <>
      <p>{t.login.setUp}</p>
      <div className="kv-scan">
        <QrCode text={uri} label={t.account.qr} />
        <div>
          <p>{t.account.scan}</p>
          <p className="kv-mono">{groupSecret(secret)}</p>
        </div>
      </div>
    </>
  );
}
