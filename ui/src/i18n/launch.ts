/** The texts of the dialog that makes a VM from an image. They load with that dialog. */

import type { Shape } from "./en";
import { useLanguage, type Language } from "./text";

const en = {
  intro: "A cloud image is ready at once. An ISO image starts its installer.",
  wizard: "Choose every setting",
  system: "System",
  cached: "The node has this image.",
  downloads: "The node downloads this image once, and checks its checksum.",
  downloadsSigned: "The node downloads this image once, and checks its checksum and signature.",
  mayNotDownload: "The node does not have this image, and you may not download it.",
  recognized: (title: string) => `Recognized as ${title}. You install it on the console.`,
  otherArchitecture: (name: string) =>
    `This image is for ${name} and will not boot. Get the one for x86_64 or amd64.`,
  unknown: "Kvorum does not recognize this image. Check the operating system below.",
  onlyDrivers: "This image has only drivers for Windows. Choose the image of Windows itself.",
  loadDriver: "Windows Setup finds the disk after “Load driver”, with the folder vioscsi on this CD.",
  noBridge: "Without a bridge, the VM gets no network card.",
  size: "Size",
  sizes: { small: "Small", medium: "Medium", large: "Large" } as Record<string, string>,
  sizeOf: (name: string, cores: number, memory: string, disk: string) =>
    `${name}: ${cores} ${cores === 1 ? "core" : "cores"}, ${memory} memory, ${disk} disk`,
  keys: "Public SSH key",
  keysHint: (user: string) =>
    `Paste the file that ends in .pub${user && `, to log in as ${user}`}. Or set a password under More settings.`,
  password: "Password",
  user: "User",
  ip: "Fixed IPv4 address",
  ipHint: "Such as 192.0.2.10/24. Empty: DHCP.",
  gateway: "Gateway",
  full: "Copy the image",
  fullHint: "This takes longer than a linked clone, but the VM can become a template later.",
  submit: "Create and start",
  title: (name: string) => `Create VM ${name}`,
  steps: {
    download: "Downloading the image…",
    unpack: "Unpacking the image…",
    copy: "Copying the image to the storage…",
    start: "Starting the VM…",
    address: "The VM is running. Waiting for its address…",
  } as Record<string, string>,
  preparing: "Preparing…",
  goesOn: "You can close this dialog. The task goes on.",
  ready: (address: string) => `The VM is running. Its address is ${address}.`,
  isPrivate: (network: string) =>
    `This address is in the private network ${network}. To reach the VM from your own machine, forward a port under Networks.`,
  way: "How to reach the VM",
  noAddress:
    "The VM has shown no address. Look at its console, and check that its bridge reaches a DHCP server.",
  open: "Open the VM",
  again: "Back to the settings",
};

const de: Shape<typeof en> = {
  intro: "Ein Cloud-Image ist sofort bereit. Ein ISO-Image startet sein Installationsprogramm.",
  wizard: "Alles selbst einstellen",
  system: "System",
  cached: "Der Knoten hat dieses Image schon.",
  downloads: "Der Knoten lädt dieses Image einmal herunter und prüft die Prüfsumme.",
  downloadsSigned: "Der Knoten lädt dieses Image einmal herunter und prüft Prüfsumme und Signatur.",
  mayNotDownload: "Der Knoten hat dieses Image nicht, und Sie dürfen es nicht herunterladen.",
  recognized: (title) => `Als ${title} erkannt. Die Installation läuft in der Konsole.`,
  otherArchitecture: (name) =>
    `Dieses Image ist für ${name} und bootet hier nicht. Nehmen Sie das für x86_64 oder amd64.`,
  unknown: "Kvorum erkennt dieses Image nicht. Prüfen Sie unten das Betriebssystem.",
  onlyDrivers: "Dieses Image enthält nur Treiber für Windows. Wählen Sie das Image von Windows selbst.",
  loadDriver:
    "Das Windows-Setup findet die Festplatte nach „Treiber laden“ mit dem Ordner vioscsi dieser CD.",
  noBridge: "Ohne Bridge bekommt die VM keine Netzwerkkarte.",
  size: "Größe",
  sizes: { small: "Klein", medium: "Mittel", large: "Groß" },
  sizeOf: (name, cores, memory, disk) =>
    `${name}: ${cores} ${cores === 1 ? "Kern" : "Kerne"}, ${memory} RAM, ${disk} Festplatte`,
  keys: "Öffentlicher SSH-Schlüssel",
  keysHint: (user) =>
    `Fügen Sie die Datei mit der Endung .pub ein${user && `, um sich als ${user} anzumelden`}. Oder setzen Sie in den weiteren Einstellungen ein Passwort.`,
  password: "Passwort",
  user: "Benutzer",
  ip: "Feste IPv4-Adresse",
  ipHint: "Etwa 192.0.2.10/24. Leer: DHCP.",
  gateway: "Gateway",
  full: "Image kopieren",
  fullHint: "Das dauert länger als ein verknüpfter Klon, aber die VM kann später eine Vorlage werden.",
  submit: "Erstellen und starten",
  title: (name) => `VM ${name} erstellen`,
  steps: {
    download: "Das Image wird heruntergeladen …",
    unpack: "Das Image wird entpackt …",
    copy: "Das Image wird auf den Storage kopiert …",
    start: "Die VM startet …",
    address: "Die VM läuft. Ihre Adresse wird gesucht …",
  },
  preparing: "Wird vorbereitet …",
  goesOn: "Sie können diesen Dialog schließen. Die Aufgabe läuft weiter.",
  ready: (address) => `Die VM läuft. Ihre Adresse ist ${address}.`,
  isPrivate: (network) =>
    `Die Adresse liegt im privaten Netzwerk ${network}. Um die VM vom eigenen Rechner zu erreichen, leiten Sie unter Netzwerke einen Port weiter.`,
  way: "So erreichen Sie die VM",
  noAddress:
    "Die VM hat keine Adresse gezeigt. Sehen Sie in die Konsole, und prüfen Sie, ob die Bridge einen DHCP-Server erreicht.",
  open: "VM öffnen",
  again: "Zurück zu den Einstellungen",
};

const TEXTS: Record<Language, Shape<typeof en>> = { en, de };

export const useLaunchText = (): Shape<typeof en> => TEXTS[useLanguage().language];
