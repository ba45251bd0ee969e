/** The parts of the API's answers that the page uses. */

/** Booleans are 0 or 1 in JSON. */
export type Flag = 0 | 1;

export interface Realm {
  realm: string;
  type: string;
  comment?: string;
  default?: Flag;
}

export interface Ticket {
  ticket: string;
  CSRFPreventionToken: string;
  username: string;
  clustername?: string;
  /** Set if a second factor is needed. The ticket is then only a challenge. */
  NeedTFA?: Flag;
}

/** A row of GET /access/tfa/USER: one second factor. */
export interface Factor {
  id: string;
  type: string;
  description?: string;
  created?: number;
  enable?: Flag | boolean;
}

/** A row of GET /access/users/USER/token: one API token. */
export interface ApiToken {
  tokenid: string;
  comment?: string;
  expire?: number;
  privsep?: Flag | boolean;
}

/** GET /version */
export interface Version {
  version: string;
  release: string;
}

/** A row of GET /cluster/status. Without a cluster, there is one node row with nodeid 0. */
export type ClusterStatusRow =
  | { type: "cluster"; id: string; name: string; version: number; nodes: number; quorate: Flag }
  | {
      type: "node";
      id: string;
      name: string;
      nodeid: number;
      ip?: string;
      online: Flag;
      local?: Flag;
    };

/** A row of GET /cluster/config/nodes. Numbers may arrive as strings. */
export interface ConfiguredNode {
  node: string;
  name?: string;
  nodeid?: number | string;
  quorum_votes?: number | string;
  [ring: `ring${number}_addr`]: string;
}

/** The answer of GET /kvorum/quorum. The votes are those that Corosync counts, including the QDevice's. */
export interface QuorumAnswer {
  quorate?: Flag | boolean;
  total?: number;
  present?: number;
  needed?: number;
  /** The voters (nodes and the QDevice) that are missing. */
  missing?: string[];
  /** Whether the configuration can be changed on this node. If not, `reason` says why. */
  writable?: Flag | boolean;
  reason?: string;
  /**
   * `fatal` lists each voter whose failure alone ends quorum.
   * `losses` lists the smallest sets of voters that end quorum by failing together.
   */
  fatal?: string[];
  losses?: LossChoice[][];
  /** Warnings about common mistakes in the setup of the cluster's votes. */
  cautions?: Caution[];
  /** The refused edits of corosync.conf. Each key is a node, and its value is the reason. */
  refused?: Record<string, string>;
}

/** Stands for any `count` of the voters in `of`. */
export interface LossChoice {
  count: number;
  of: string[];
}

/** A warning about the cluster's setup. `kind` identifies it, and `sentence` explains it in English. */
export interface Caution {
  kind: string;
  sentence: string;
  node?: string;
}

/**
 * The answer of GET /kvorum/links: the state of each link between two nodes, and the differences between
 * their clocks.
 */
export interface LinksAnswer {
  links: {
    node: string;
    to: string;
    link: number;
    address: string;
    to_address: string;
    connected: Flag | boolean;
    latency_us: number;
    /** Null until enough pings have been sent to measure the loss. */
    loss_percent: number | null;
    downs: number;
  }[];
  clocks: { node: string; to: string; ahead_ms: number; unsure_ms: number; asked: number }[];
  warnings: { kind: string; nodes: string[]; link: number | null; sentence: string }[];
  /** Nodes that are online and have reported nothing yet. */
  silent: string[];
}

/**
 * The answer of GET /kvorum/cluster/votes: the quorum after a proposed change, and any reasons to refuse the
 * change.
 */
export interface VotesForecast extends QuorumAnswer {
  refusals: string[];
}

/** GET /cluster/config/join */
export interface JoinAnswer {
  nodelist: ({ name: string; pve_addr?: string; pve_fp?: string } & Record<string, unknown>)[];
  preferred_node: string;
  totem: Record<string, unknown>;
  config_digest?: string;
}

/** A row of GET /kvorum/cluster/tokens. Times are in Unix seconds. */
export interface JoinToken {
  id: string;
  by: string;
  expires: number;
  state: string;
}

/** The answer of POST /kvorum/cluster/tokens. Only this answer contains the token. */
export interface NewJoinToken {
  id: string;
  token: string;
  expires: number;
  hostname: string;
}

/** GET /kvorum/cluster/nodes/N/page-certificate */
export interface PageCertificate {
  shows: "custom" | "former" | "cluster";
  fingerprint: string;
  cluster_fingerprint: string;
}

/** A row of GET /nodes/N/network. */
export interface NetworkRow {
  iface: string;
  active?: Flag | boolean;
  address?: string;
  cidr?: string;
  address6?: string;
  cidr6?: string;
  gateway?: string;
}

/** The answer of GET /cluster/config/qdevice: the daemon's own labels and values. Empty without a QDevice. */
export type DeviceStatus = Record<string, string>;

/**
 * A row of GET /cluster/resources.
 * `cpu` is a share of `maxcpu` (0 to 1), sizes are in bytes, and `uptime` is in seconds.
 */
export interface Resource {
  id: string;
  type: "node" | "qemu" | "lxc" | "storage" | "pool" | "sdn" | "network" | "openvz";
  node?: string;
  vmid?: number;
  name?: string;
  status?: string;
  cpu?: number;
  maxcpu?: number;
  mem?: number;
  maxmem?: number;
  disk?: number;
  maxdisk?: number;
  uptime?: number;
  tags?: string;
  lock?: string;
  template?: Flag;
  hastate?: string;
  pool?: string;
  /** Only storages have this field and the next three. `shared` says whether all nodes see the same data. */
  storage?: string;
  plugintype?: string;
  content?: string;
  shared?: Flag;
}

/** GET /nodes/N/status; sizes are bytes. */
export interface NodeStatus {
  cpu: number;
  uptime?: number;
  loadavg?: string[];
  cpuinfo?: { model?: string; cpus?: number; cores?: number; sockets?: number };
  memory?: { total: number; used: number };
  swap?: { total: number; used: number };
  rootfs?: { total: number; used: number };
  pveversion?: string;
  "current-kernel"?: { sysname?: string; release?: string };
}

/** GET /nodes/N/qemu/ID/status/current */
export interface GuestStatus {
  vmid: number;
  name?: string;
  status: "running" | "stopped";
  qmpstatus?: string;
  cpu?: number;
  cpus?: number;
  mem?: number;
  maxmem?: number;
  maxdisk?: number;
  uptime?: number;
  pid?: number;
  lock?: string;
  tags?: string;
  ha?: { managed?: Flag; state?: string };
  "running-qemu"?: string;
  "running-machine"?: string;
}

/** The answer of GET /nodes/N/qemu/ID/config: all settings in the file, and its digest. */
export type GuestConfig = Record<string, string | number>;

/** One fact about a guest on another node. `message` and `remedy` are English clauses. */
export interface Finding {
  code: string;
  message: string;
  remedy: string;
}

/** The answer of GET /nodes/N/qemu/ID/migrate: the possible targets, and the obstacles. */
export interface MigrationCheck {
  running?: Flag | boolean;
  allowed_nodes?: string[];
  not_allowed_nodes?: Record<string, { unavailable_storages?: string[]; obstacles?: Finding[] } | undefined>;
  /** By node: what would trouble a later start there. */
  warnings?: Record<string, Finding[] | undefined>;
  /** By node: what could not be checked. */
  unknown?: Record<string, Finding[] | undefined>;
  local_disks?: { volid: string; size?: number; cdrom?: Flag | boolean; is_unused?: Flag | boolean }[];
  local_resources?: string[];
}

/**
 * A row of GET /cluster/tasks. A running task has no `endtime`. For a finished task, `status` is the result.
 * Times are in Unix seconds.
 */
export interface TaskRow {
  upid: string;
  node: string;
  type: string;
  id?: string;
  user: string;
  starttime: number;
  endtime?: number;
  status?: string;
}

/** GET /nodes/N/tasks/UPID/status */
export interface TaskStatus {
  upid: string;
  status: "running" | "stopped";
  exitstatus?: string;
  /**
   * The progress from 0 to 1. This and `doing`, the current step, are only set while the task reports them.
   */
  progress?: number;
  doing?: string;
}

/** A line of a task's log. `n` counts from 1. */
export interface LogLine {
  n: number;
  t: string;
}
