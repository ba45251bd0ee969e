/** The tree on the left. It is a single tab stop, and the arrow keys move within it (ARIA tree pattern). */

import { memo, useCallback, useEffect, useMemo, useRef, useState } from "react";
import { flushSync } from "react-dom";
import AngleRightIcon from "@patternfly/react-icons/dist/esm/icons/angle-right-icon";
import ClusterIcon from "@patternfly/react-icons/dist/esm/icons/cluster-icon";
import { Tags } from "../guest/Tags";
import { useText } from "../i18n/text";
import { goTo, hrefOf, sectionOf, type Route } from "../shell/route";
import { GuestIcon, NodeIcon, StorageIcon } from "./icons";
import { GuestMenu, NodeMenu, type MenuAnchor } from "./menus";
import {
  DATACENTER_KEY,
  GROUPINGS,
  guestKey,
  isBranch,
  looksSame,
  nodeKey,
  isNamed,
  shownNodeState,
  stepOnKey,
  storageKey,
  visibleRows,
  type Cluster,
  type Grouping,
  type Row,
} from "./model";

interface Props {
  cluster: Cluster;
  route: Route;
  onChosen: () => void;
}

export function Tree({ cluster, route, onChosen }: Props) {
  const t = useText();
  const list = useRef<HTMLDivElement>(null);
  const [folded, setFolded] = useState<ReadonlySet<string>>(new Set());
  const [grouping, setGrouping] = useState<Grouping>("node");
  const hasGroups =
    grouping !== "node" || cluster.guests.some(({ resource }) => resource.pool ?? resource.tags);
  const rows = useMemo(() => visibleRows(cluster, folded, grouping), [cluster, folded, grouping]);
  const blocks = useMemo(() => blocksOf(rows), [rows]);
  const drawnCount = useGrowingCount(rows.length);
  const selectedKey = keyOf(route, cluster);
  const [focusedKey, setFocusedKey] = useState<string>();
  const [menu, setMenu] = useState<MenuAnchor>();
  const menuKey = menu?.key;
  const closeMenu = useCallback(() => {
    setMenu(undefined);
    if (menuKey) document.getElementById(`tree-${menuKey}`)?.focus({ preventScroll: true });
  }, [menuKey]);
  const isListed = rows.some(({ key }) => key === selectedKey);
  useEffect(() => {
    document.getElementById(`tree-${selectedKey}`)?.scrollIntoView({ block: "nearest" });
  }, [selectedKey, isListed]);
  const menuRow = menu && rows.find(({ key }) => key === menu.key);
  const tabStop =
    [focusedKey, selectedKey].find((key) => rows.some((row) => row.key === key)) ?? DATACENTER_KEY;

  const toggle = useCallback((key: string, fold: boolean) => {
    setFolded((before) => new Set(fold ? [...before, key] : [...before].filter((other) => other !== key)));
  }, []);
  const choose = useCallback(
    (key: string) => {
      setFocusedKey(key);
      onChosen();
    },
    [onChosen],
  );
  const onKeyDown = (event: React.KeyboardEvent) => {
    if (event.key === "Enter" || event.key === " ") {
      const row = rows.find(({ key }) => key === tabStop);
      if (row?.kind === "group") toggle(row.key, row.expanded);
      else {
        if (row) goTo(routeOf(row));
        onChosen();
      }
      event.preventDefault();
      return;
    }
    const step = stepOnKey(rows, tabStop, event.key);
    if (!step) return;
    event.preventDefault();
    if ("fold" in step) toggle(step.fold, true);
    else if ("unfold" in step) toggle(step.unfold, false);
    else {
      flushSync(() => setFocusedKey(step.focus)); // The row may not be drawn yet.
      const element = list.current?.querySelector<HTMLElement>(`#${CSS.escape(`tree-${step.focus}`)}`);
      element?.focus();
    }
  };
  return (
    <>
      {hasGroups && (
        <div className="kv-grouping" role="group" aria-label={t.tree.groupBy}>
          {GROUPINGS.map((by) => (
            <button key={by} type="button" aria-pressed={by === grouping} onClick={() => setGrouping(by)}>
              {t.tree.by[by]}
            </button>
          ))}
        </div>
      )}
      <div className="kv-tree" role="tree" aria-label={t.tree.label} ref={list} onKeyDown={onKeyDown}>
        {blocks.map(({ start, rows: block }) => {
          const [selected, focused] = [selectedKey, tabStop].map(
            (wanted) => block.find(({ key }) => key === wanted)?.key,
          );
          return (
            <Block
              key={block[0]?.key}
              rows={block}
              isDrawn={start < drawnCount || (selected ?? focused) !== undefined}
              name={cluster.name ?? t.datacenter}
              selectedKey={selected}
              tabStop={focused}
              onToggle={toggle}
              onMenu={setMenu}
              onChoose={choose}
            />
          );
        })}
      </div>
      {menu && menuRow?.kind === "guest" && (
        <GuestMenu guest={menuRow.guest} anchor={menu} cluster={cluster} onClose={closeMenu} />
      )}
      {menu && menuRow?.kind === "node" && (
        <NodeMenu node={menuRow.node} anchor={menu} cluster={cluster} onClose={closeMenu} />
      )}
    </>
  );
}

/**
 * Splits the rows before each node or group. The browser skips a block that is out of sight as a whole.
 * Without blocks, it would test each of thousands of rows for every frame.
 */
function blocksOf(rows: readonly Row[]): { start: number; rows: Row[] }[] {
  const blocks: { start: number; rows: Row[] }[] = [];
  rows.forEach((row, start) => {
    if (isBranch(row) || blocks.length === 0) blocks.push({ start, rows: [] });
    blocks.at(-1)?.rows.push(row);
  });
  return blocks;
}

const ROWS_AT_ONCE = 100;
const PAUSE_MS = 40;

/** Returns how many rows to draw. The number grows in steps, so that thousands of rows don't delay the first view. */
function useGrowingCount(total: number): number {
  const [count, setCount] = useState(ROWS_AT_ONCE);
  useEffect(() => {
    if (count >= total) return;
    const timer = setTimeout(() => setCount(count + ROWS_AT_ONCE), PAUSE_MS);
    return () => clearTimeout(timer);
  }, [count, total]);
  return count;
}

interface CommonProps {
  /** The cluster's name. */
  name: string;
  onToggle: (key: string, fold: boolean) => void;
  onMenu: (anchor: MenuAnchor) => void;
  onChoose: (key: string) => void;
}

interface BlockProps extends CommonProps {
  rows: readonly Row[];
  isDrawn: boolean;
  /** Undefined if the row is in another block, like `tabStop`. */
  selectedKey: string | undefined;
  tabStop: string | undefined;
}

interface RowProps extends CommonProps {
  row: Row;
  selected: boolean;
  tabStop: boolean;
}

const areEqual = <Props extends object>(old: Props, props: Props): boolean =>
  (Object.keys(props) as (keyof Props)[]).every((key) => old[key] === props[key]);

/** New statistics arrive all the time, and must not redraw thousands of rows. */
const isSameRow = ({ row: before, ...old }: RowProps, { row, ...props }: RowProps): boolean =>
  looksSame(before, row) && areEqual(old, props);

const isSameBlock = ({ rows: before, ...old }: BlockProps, { rows, ...props }: BlockProps): boolean =>
  areEqual(old, props) &&
  before.length === rows.length &&
  rows.every((row, index) => before[index] !== undefined && looksSame(before[index], row));

const Block = memo(function Block({ rows, isDrawn, selectedKey, tabStop, ...common }: BlockProps) {
  const height = `calc(${rows.length} * var(--kv-row))`;
  return (
    <ul role="none" style={isDrawn ? { containIntrinsicHeight: `auto ${height}` } : { height }}>
      {isDrawn &&
        rows.map((row) => (
          <TreeRow
            key={row.key}
            row={row}
            selected={row.key === selectedKey}
            tabStop={row.key === tabStop}
            {...common}
          />
        ))}
    </ul>
  );
}, isSameBlock);

const TreeRow = memo(function TreeRow({
  row,
  name,
  selected,
  tabStop,
  onToggle,
  onMenu,
  onChoose,
}: RowProps) {
  const branch = isBranch(row);
  return (
    <li
      id={`tree-${row.key}`}
      role="treeitem"
      aria-level={row.level}
      aria-expanded={branch ? row.expanded : undefined}
      aria-selected={selected}
      data-level={row.level}
      tabIndex={tabStop ? 0 : -1}
      onContextMenu={(event) => {
        if (row.kind !== "guest" && row.kind !== "node") return;
        event.preventDefault();
        const { left, bottom } = event.currentTarget.getBoundingClientRect();
        const byPointer = event.clientX > 0 || event.clientY > 0;
        onMenu({
          key: row.key,
          x: byPointer ? event.clientX : left + 24,
          y: byPointer ? event.clientY : bottom,
        });
      }}
    >
      {branch && (
        <span
          className="kv-fold"
          data-open={row.expanded}
          aria-hidden="true"
          onClick={() => onToggle(row.key, row.expanded)}
        >
          <AngleRightIcon />
        </span>
      )}
      {row.kind === "group" ? (
        <span className="kv-group" onClick={() => onToggle(row.key, row.expanded)}>
          <RowLabel row={row} name={name} />
        </span>
      ) : (
        <a href={hrefOf(routeOf(row))} tabIndex={-1} onClick={() => onChoose(row.key)}>
          <RowLabel row={row} name={name} />
        </a>
      )}
    </li>
  );
}, isSameRow);

function RowLabel({ row, name }: { row: Row; name: string }) {
  const t = useText();
  if (row.kind === "datacenter") {
    return (
      <>
        <span className="kv-icon">
          <ClusterIcon />
        </span>
        <span className="kv-label">{t.datacenter}</span>
        {name !== t.datacenter && <span className="kv-quiet">{name}</span>}
      </>
    );
  }
  if (row.kind === "node") {
    return (
      <>
        <NodeIcon node={row.node} />
        <span className="kv-label">{row.node.name}</span>
        {shownNodeState(row.node) === "maintenance" && (
          <span className="kv-quiet" aria-hidden="true">
            {t.state.maintenance}
          </span>
        )}
        {row.node.guests.length > 0 && <span className="kv-count">{row.node.guests.length}</span>}
      </>
    );
  }
  if (row.kind === "group") {
    return (
      <>
        <span className="kv-label">{row.name || t.tree.others}</span>
        <span className="kv-count">{row.count}</span>
      </>
    );
  }
  if (row.kind === "storage") {
    return (
      <>
        <StorageIcon storage={row.storage} />
        <span className="kv-label">{row.storage.name}</span>
      </>
    );
  }
  return (
    <>
      <GuestIcon guest={row.guest} />
      {isNamed(row.guest) && <span className="kv-vmid">{row.guest.vmid}</span>}
      <span className="kv-label">{row.guest.name}</span>
      <Tags guest={row.guest} asDots />
    </>
  );
}

function keyOf(route: Route, cluster: Cluster): string {
  if (route.view === "node") return nodeKey(route.node);
  if (route.view === "storage") {
    const node = cluster.nodes.find(({ name }) => name === route.node);
    const storage = node?.storages.find(({ name }) => name === route.storage);
    return storage ? storageKey(storage) : "";
  }
  if (route.view === "guest") return guestKey(route.vmid);
  return sectionOf(route) === "overview" ? DATACENTER_KEY : "";
}

function routeOf(row: Row): Route {
  if (row.kind === "node") return { view: "node", node: row.node.name };
  if (row.kind === "storage") {
    return { view: "storage", node: row.storage.node, storage: row.storage.name };
  }
  return row.kind === "guest" ? { view: "guest", vmid: row.guest.vmid } : { view: "datacenter" };
}
