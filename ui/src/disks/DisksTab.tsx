/** A node's disks with their health, and the dialogs that wipe them and make storages from them. */

import { DropdownItem } from "@patternfly/react-core";
import { makeOnDisks, useDisks, useSmart, wipeDisk, type Disk, type Layout } from "../api/disks";
import { ReadFailure } from "../errors/Failure";
import { deDisks } from "../i18n/deDisks";
import { enDisks } from "../i18n/enDisks";
import { useLanguage, type Language } from "../i18n/text";
import { bytes } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { plain } from "../shell/fields";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { useChangeRefusal, useDialog } from "../shell/ListPanel";
import { Loading } from "../shell/Loading";
import { Menu, RowMenu } from "../shell/Menu";
import { Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import { itemsOf, type Values } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";

const LAYOUTS: readonly Layout[] = ["directory", "lvmthin", "lvm", "zfs"];
const LEVELS = ["mirror", "raid10", "raidz", "raidz2", "raidz3"];

const useDiskText = () => ({ en: enDisks, de: deDisks })[useLanguage().language];
const wordFor = (words: Record<string, string>, key: string) => words[key] ?? key;
const describe = ({ devpath, size, model, serial }: Disk, language: Language) =>
  `${devpath} (${[bytes(size, language), model, serial].filter(Boolean).join(", ")})`;

/** Returns the serial number by which the node checks that a device's name still means the same disk. */
function serialOf(disks: readonly Disk[], device: string): string {
  const parent = disks.find(({ devpath }) => devpath === device)?.parent;
  const disk = disks.find(({ devpath }) => devpath === (parent ?? device));
  return disk?.serial ?? disk?.wwn ?? "";
}

export function DisksTab({ node, cluster }: { node: string; cluster: Cluster }) {
  const t = useDiskText();
  const { language } = useLanguage();
  const { data: disks, error } = useDisks(node);
  const { dialog, open, close } = useDialog();
  const { follow } = useTaskFocus();
  const refused = useChangeRefusal(cluster)("/", "Sys.Modify");
  if (disks === undefined) return <Loading error={error} />;
  const hasEmpty = disks.some(({ used }) => !used);
  const isBusy = ({ devpath }: Disk) =>
    disks.some((one) => [one.devpath, one.parent].includes(devpath) && (one.mounted || one.vmid));
  const askToWipe = (disk: Disk) =>
    open(
      <ConfirmDialog
        title={t.wipeOf(disk.devpath)}
        text={t.wipeText(describe(disk, language))}
        submit={t.wipe}
        run={() => wipeDisk(node, { disk: disk.devpath, serial: serialOf(disks, disk.devpath) }).then(follow)}
        onClose={close}
      />,
    );
  const menu = (
    <Menu label={t.create} isDisabled={refused !== undefined}>
      {LAYOUTS.map((layout) => (
        <DropdownItem
          key={layout}
          isDisabled={!hasEmpty}
          description={hasEmpty ? undefined : t.noEmpty}
          onClick={() => open(<MakeDialog node={node} layout={layout} disks={disks} onClose={close} />)}
        >
          {t.layouts[layout]}
        </DropdownItem>
      ))}
    </Menu>
  );
  return (
    <Panel title={t.title} aside={menu}>
      {error && <ReadFailure error={error} />}
      {disks.length === 0 && <p className="kv-quiet">{t.none}</p>}
      <Table columns={[t.device, t.size, wide(t.model), wide(t.serial), t.usage, t.health, wide(t.wear)]}>
        {disks.map((disk) => (
          <tr key={disk.devpath}>
            <th scope="row" className={disk.parent ? "kv-mono kv-quiet" : "kv-mono"}>
              {disk.devpath}
            </th>
            <td>{bytes(disk.size, language)}</td>
            <td className="kv-wide">{disk.model}</td>
            <td className="kv-wide">{disk.serial}</td>
            <td>{disk.used ? wordFor(t.uses, disk.used) : t.empty}</td>
            <td>
              {disk.health === "FAILED" || disk.signs ? (
                <strong>{disk.health === "FAILED" ? t.states.FAILED : t.states.damaged}</strong>
              ) : (
                wordFor(t.states, disk.health ?? "")
              )}
            </td>
            <td className="kv-wide">{typeof disk.wearout === "number" && `${100 - disk.wearout} %`}</td>
            <RowMenu
              name={disk.devpath}
              actions={[
                {
                  name: t.smart,
                  run: () =>
                    open(<SmartDialog node={node} disk={disk.parent ?? disk.devpath} onClose={close} />),
                },
                { name: t.wipe, refused: isBusy(disk) ? t.inUse : refused, run: () => askToWipe(disk) },
              ]}
            />
          </tr>
        ))}
      </Table>
      {dialog}
    </Panel>
  );
}

function SmartDialog({ node, disk, onClose }: { node: string; disk: string; onClose: () => void }) {
  const t = useDiskText();
  const { data, error } = useSmart(node, disk);
  const { name, value, threshold, raw, fail } = t.attributes;
  return (
    <Dialog
      title={`${t.smart}: ${disk}`}
      attempt={{ failure: undefined, working: false }}
      large
      onClose={onClose}
    >
      {data ? <p>{`${t.health}: ${wordFor(t.states, data.health)}`}</p> : <Loading error={error} />}
      {data?.text && (
        <pre className="kv-diff" tabIndex={0} aria-label={t.smart}>
          {data.text}
        </pre>
      )}
      {data?.attributes && (
        <Table columns={[name, value, wide(threshold), raw, fail]} hasActions={false}>
          {data.attributes.map((row) => (
            <tr key={row.id}>
              <th scope="row">{row.name.replaceAll("_", " ")}</th>
              <td>{row.value}</td>
              <td className="kv-wide">{row.threshold}</td>
              <td>{row.raw}</td>
              <td>{row.fail}</td>
            </tr>
          ))}
        </Table>
      )}
    </Dialog>
  );
}

interface MakeProps {
  node: string;
  layout: Layout;
  disks: readonly Disk[];
  onClose: () => void;
}

function MakeDialog({ node, layout, disks, onClose }: MakeProps) {
  const t = useDiskText();
  const { language } = useLanguage();
  const { follow } = useTaskFocus();
  const options = disks
    .filter(({ used }) => !used)
    .map((disk) => ({ value: disk.devpath, label: describe(disk, language) }));
  const isPool = layout === "zfs";
  const levels = [{ value: "single", label: t.single }, ...plain(LEVELS)];
  return (
    <FormDialog
      title={t.layouts[layout]}
      submit={t.create}
      initial={{ device: "", filesystem: "ext4", raidlevel: "single", add_storage: "1" }}
      fields={() => [
        { name: "name", label: t.name, isRequired: true },
        isPool
          ? { name: "devices", label: t.title, kind: "list", options, isRequired: true }
          : { name: "device", label: t.device, kind: "select", options, isRequired: true },
        isPool && { name: "raidlevel", label: t.level, kind: "select", options: levels },
        layout === "directory" && {
          name: "filesystem",
          label: t.filesystem,
          kind: "select",
          options: plain(["ext4", "xfs"]),
        },
        { name: "add_storage", label: t.addStorage, kind: "check" },
      ]}
      save={({ filesystem = "", ...others }) => {
        const values: Values = filesystem === "xfs" ? { ...others, filesystem } : others;
        const serials = itemsOf(values.devices ?? values.device ?? "").map((one) => serialOf(disks, one));
        return makeOnDisks(node, layout, { ...values, [isPool ? "serials" : "serial"]: serials.join() }).then(
          follow,
        );
      }}
      onClose={onClose}
    />
  );
}
