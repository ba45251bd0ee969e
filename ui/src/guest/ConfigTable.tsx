/** The keys and values in the guest's configuration file. */

import type { GuestConfig } from "../api/types";
import { useText } from "../i18n/text";

const HIDDEN_KEYS = new Set(["digest", "description"]);

export function ConfigTable({ config }: { config: GuestConfig }) {
  const t = useText();
  const rows = Object.entries(config)
    .filter(([key]) => !HIDDEN_KEYS.has(key))
    .sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true }));
  return (
    <table className="kv-table kv-config">
      <thead className="kv-sr">
        <tr>
          <th scope="col">{t.column.key}</th>
          <th scope="col">{t.column.value}</th>
        </tr>
      </thead>
      <tbody>
        {rows.map(([key, value]) => (
          <tr key={key}>
            <th scope="row">{key}</th>
            <td className="kv-mono kv-notes">{String(value).replaceAll("\0", "\n")}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
