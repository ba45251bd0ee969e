/** The first steps that set up the server. */
export const enSetup = {
  address: "Choose the server's address",
  addressText: (node: string) =>
    `The name ${node} must stand for the address at which other servers reach it.`,
  choose: "Choose address",
  addressLabel: "Address",
  save: "Save",
  bridge: "Give guests a network",
  bridgeText: (card: string) => `A bridge on ${card} connects them. The server keeps its addresses.`,
  bridgeDone: (bridge: string) => `Guests use the bridge ${bridge}.`,
  noCard: "No network card can be proposed for a bridge.",
  cautions: {
    public:
      "No bridge is proposed on a public address: most providers cut off a server whose guests send their own MAC addresses.",
    wireless: "The server is on Wi-Fi, which can't be part of a bridge.",
  },
  withoutBridge: "A private network needs no bridge. Its guests reach the internet through NAT.",
  makeNetwork: "Create private network",
  networkDone: (network: string) => `Guests use the network ${network}.`,
  storage: "Make a storage with snapshots",
  storageText: (source: string) => `Guests get quick snapshots and clones. There is room on ${source}.`,
  storageDone: (storages: string) => `Guests' disks have room on ${storages}.`,
  make: "Make storage",
  where: "Where",
  empty: "empty",
  holds: (content: string) => `holds data: ${content}`,
  kinds: { group: "free in a volume group", pool: "a pool without a storage" },
  type: "Type",
  installs: "The node installs the missing packages first.",
  installsZfs: "The node adds Debian's component contrib to apt, and builds ZFS. This takes some minutes.",
  confirm: (disk: string) => `Type ${disk} to erase this disk`,
};
