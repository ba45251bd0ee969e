/** Browses the files of a guest's earlier state, and downloads a file or a folder. */

import { useEffect, useState } from "react";
import { Button } from "@patternfly/react-core";
import { codeOf, downloadUrl, installReader, useFolder, type FileRow, type Source } from "../api/files";
import { useSession } from "../api/session";
import { useTaskReport } from "../api/taskStream";
import { useLanguage } from "../i18n/text";
import { useTimelineText } from "../i18n/timeline";
import { bytes, dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { Failure, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import "./files.css";

interface Props {
  /** The node that has the source. */
  node: string;
  source: Source;
  /** The state's time, in Unix seconds; 0 if it is unknown. */
  time: number;
  onClose: () => void;
}

export function FilesDialog({ node, source, time, onClose }: Props) {
  const { t, language } = useLanguage();
  const { files: f } = useTimelineText();
  const [trail, setTrail] = useState<readonly FileRow[]>([]);
  const path = trail.at(-1)?.filepath ?? "/";
  const { data, error, isFetching, refetch } = useFolder(node, source, path);
  const isMissing = codeOf(error) === "file-reader-missing";
  return (
    <Dialog
      large
      title={f.title(time ? dateAndTime(time, language) : t.unknown)}
      attempt={{ failure: undefined, working: false }}
      onClose={onClose}
    >
      <div className="kv-files">
        <nav aria-label={f.path}>
          {[f.top, ...trail.map(({ text }) => text)].map((name, depth) => (
            <span key={depth}>
              <Button variant="link" isInline onClick={() => setTrail(trail.slice(0, depth))}>
                <bdi>{name}</bdi>
              </Button>
            </span>
          ))}
        </nav>
        {data ? (
          <Folder
            key={path}
            rows={data}
            urlOf={({ filepath }) => downloadUrl(node, source, filepath)}
            onOpen={(row) => setTrail([...trail, row])}
          />
        ) : isFetching ? (
          <p className="kv-quiet" role="status">
            {f.opening}
          </p>
        ) : isMissing ? (
          <InstallOffer node={node} onInstalled={refetch} />
        ) : (
          <Loading error={error} />
        )}
      </div>
    </Dialog>
  );
}

interface FolderProps {
  rows: readonly FileRow[];
  urlOf: (row: FileRow) => string;
  onOpen: (row: FileRow) => void;
}

/** Folders come first, and whole disks last. */
const rank = ({ type }: FileRow) => (type === "d" ? 0 : type === "v" ? 2 : 1);

function Folder({ rows, urlOf, onOpen }: FolderProps) {
  const { t, language } = useLanguage();
  const { files: f } = useTimelineText();
  if (rows.length === 0) return <p className="kv-quiet">{f.empty}</p>;
  return (
    <SortedTable
      rows={[...rows].sort((a, b) => rank(a) - rank(b) || a.text.localeCompare(b.text))}
      columns={[
        [t.column.name, ({ text }) => text],
        [t.files.size, ({ size }) => size],
        [wide(t.files.date), ({ mtime }) => mtime],
      ]}
    >
      {(shown) =>
        shown.map((row) => (
          <tr key={row.filepath}>
            <th scope="row" className="kv-file-name">
              {row.leaf ? (
                <bdi>{row.text}</bdi>
              ) : (
                <Button variant="link" isInline onClick={() => onOpen(row)}>
                  <bdi>{row.text}</bdi>/
                </Button>
              )}
            </th>
            <td>
              {row.type === "l"
                ? f.link
                : row.type !== "d" && row.size !== undefined && bytes(row.size, language)}
            </td>
            <td className="kv-wide">{row.mtime ? dateAndTime(row.mtime, language) : ""}</td>
            <td className="kv-acts">
              {(row.type === "f" || row.type === "d") && (
                <a href={urlOf(row)} download aria-label={`${f.get[row.type]}: ${row.text}`}>
                  {f.get[row.type]}
                </a>
              )}
            </td>
          </tr>
        ))
      }
    </SortedTable>
  );
}

interface InstallProps {
  node: string;
  onInstalled: () => unknown;
}

function InstallOffer({ node, onInstalled }: InstallProps) {
  const { files: f } = useTimelineText();
  const session = useSession();
  const [upid, setUpid] = useState<string>();
  const { failure, attempt } = useAttempt();
  if (upid !== undefined) return <Installation {...{ node, upid, onInstalled }} />;
  return (
    <>
      <p>{f.missing(node)}</p>
      <p>
        <Act
          primary
          name={f.install}
          refused={session.state === "in" && session.user === "root@pam" ? undefined : f.rootOnly}
          onClick={() => void attempt(async () => setUpid(await installReader(node)))}
        />
      </p>
      <Failure text={failure} />
    </>
  );
}

function Installation({ node, upid, onInstalled }: InstallProps & { upid: string }) {
  const { files: f } = useTimelineText();
  const { exit, lines } = useTaskReport(node, upid);
  const isDone = /^(OK|WARNINGS)/.test(exit ?? "");
  useEffect(() => {
    if (isDone) onInstalled();
  }, [isDone, onInstalled]);
  if (exit !== undefined && !isDone) return <Failure text={exit} />;
  return (
    <>
      <p role="status">{f.installing}</p>
      <p className="kv-quiet kv-notes">{lines.at(-1)?.t}</p>
    </>
  );
}
