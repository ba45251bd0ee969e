/** The packets that the rules of a node or a guest have logged, newest first. */

import { requests, usePackets, type Options, type Packet, type Target } from "../api/firewall";
import { ReadFailure } from "../errors/Failure";
import { useFirewallText } from "../i18n/firewall";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { useChanges } from "./changes";
import { logs } from "./forms";
import { endpoint, originText } from "./model";
import { Action } from "./Rules";

interface Props {
  place: Target;
  options: Options | undefined;
  refused: string | undefined;
}

export function LogPanel({ place, options, refused }: Props) {
  const { language } = useLanguage();
  const f = useFirewallText();
  const { make } = useChanges();
  const { data: packets, error, dataUpdatedAt } = usePackets(place);
  const isOff = options !== undefined && !logs(options.log_level_in);
  const start = () => make(place, requests.setOptions(place, { log_level_in: "info" }));
  const source = (packet: Packet) => endpoint(packet.source, packet.sport);
  const dest = (packet: Packet) => endpoint(packet.dest, packet.dport);
  return (
    <Panel title={f.log.title} aside={isOff && <Act name={f.log.start} refused={refused} onClick={start} />}>
      {error && <ReadFailure error={error} />}
      <p className="kv-quiet">{isOff ? f.log.off : f.log.text}</p>
      {!packets && !error && <Loading />}
      {packets?.length === 0 && <p className="kv-spaced">{f.log.empty}</p>}
      {packets && packets.length > 0 && (
        <SortedTable
          rows={packets}
          look="kv-list"
          hasActions={false}
          columns={[
            [f.log.time, ({ time }) => time],
            [f.rule.action, ({ action }) => f.actions[action]],
            [f.rule.proto, ({ proto }) => proto],
            [f.rule.source, source],
            [f.rule.dest, dest],
            [f.question.reason, ({ by }) => originText(by, f)],
          ]}
        >
          {(shown) =>
            shown.map((packet, index) => (
              <tr key={index}>
                <th scope="row">{moment(packet.time, language, new Date(dataUpdatedAt))}</th>
                <td>
                  <Action action={packet.action} direction={packet.direction} />{" "}
                  <span className="kv-quiet">{packet.card}</span>
                </td>
                <td>{[packet.proto, packet["icmp-type"]].join(" ")}</td>
                <td data-label={f.from}>{source(packet)}</td>
                <td data-label={f.to}>{dest(packet)}</td>
                <td className="kv-quiet">{originText(packet.by, f)}</td>
              </tr>
            ))
          }
        </SortedTable>
      )}
    </Panel>
  );
}
