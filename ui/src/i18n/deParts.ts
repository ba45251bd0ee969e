import type { Shape } from "./en";
import type { enParts } from "./enParts";

/** Special devices, disk moves and cloud-init, in German. */
export const deParts: Shape<typeof enParts> = {
  parts: {
    kinds: {
      import: "Importierte Festplatte",
      efi: "EFI-Festplatte",
      tpm: "TPM",
      cloudinit: "Cloud-Init-Laufwerk",
      rng: "Zufallszahlen",
    },
    texts: {
      import: "Das Image wird in eine neue Festplatte der VM kopiert.",
      efi: "Speichert die Einstellungen der UEFI-Firmware: Booteinträge und Secure-Boot-Schlüssel.",
      tpm: "Ein TPM 2.0, emuliert von swtpm. Sein Zustand liegt auf einem Storage.",
      cloudinit:
        "Eine CD, die der VM Benutzer, Schlüssel und Adressen übergibt. Sie legen sie unter Cloud-Init fest.",
      rng: "Die VM bekommt Zufallszahlen vom Knoten.",
    },
    usb: {
      text: (node) =>
        `Die VM bekommt ein Gerät von ${node}. Sie lässt sich dann im Betrieb nicht migrieren und startet ohne das Gerät womöglich nicht.`,
      none: (node) => `An ${node} ist kein USB-Gerät angeschlossen.`,
      device: "Gerät",
      port: (port) => `Port ${port}`,
      byPort: "Verwenden, was an diesem Port steckt",
      byPortText: "Sonst bekommt die VM dieses Gerätemodell, an jedem Port.",
      twin: "Der Knoten hat mehrere Geräte dieses Modells. Die VM bekommt das an diesem Port.",
      rootOnly: "Ohne Mapping kann das nur root@pam hinzufügen.",
    },
    needsOvmf: "Wird nur mit der Firmware OVMF (UEFI) verwendet.",
    keys: "Secure-Boot-Schlüssel eintragen",
    keysText:
      "Die Schlüssel von Microsoft und von Linux-Distributionen. Die VM bootet dann nur signierte Systeme.",
    path: "Oder eine Datei auf dem Knoten",
    pathHint: "Ein absoluter Pfad. Das kann nur root verwenden.",
    importStorage: "Von Storage",
    noImport: "kein Image zum Importieren",
    boots: "Von dieser Festplatte booten",
    bootsText: "Sonst bootet die VM von ihrer bisherigen Festplatte.",
    move: "Auf anderen Storage verschieben…",
    moveOf: (disk) => `${disk} verschieben`,
    moveWord: "Verschieben",
    enroll: "Zertifikate von 2023 hinzufügen",
    enrollText:
      "Neuere Bootloader brauchen Microsofts Secure-Boot-Zertifikate von 2023. Halten Sie zuerst BitLocker an und fahren Sie die VM herunter. Die bisherige EFI-Festplatte bleibt als unbenutzte Festplatte erhalten.",
    moveText: "Die Festplatte wird kopiert. Eine laufende VM läuft weiter.",
    automaticFormat: "automatisch",
    goes: "Altes Volume löschen",
    goesText: "Sonst bleibt es als unbenutzte Festplatte erhalten.",
    staysText: "Das alte Volume bleibt erhalten, weil Snapshots es brauchen.",
    give: "Anderer VM zuordnen…",
    giveOf: (disk) => `${disk} einer anderen VM zuordnen`,
    giveWord: "Zuordnen",
    giveText: "Das Volume wird umbenannt, nicht kopiert. Beide VMs müssen auf diesem Knoten sein.",
    target: "VM",
    targetKey: "Verbinden als",
    targetKeyHint: "Etwa scsi1 oder unused0.",
    cloneTarget: "Knoten",
    cloneTargetText: "Für einen anderen Knoten müssen alle Festplatten auf gemeinsamen Storages liegen.",
  },
  cloudinit: {
    renew: "Laufwerk neu erstellen",
    noDrive:
      "Die VM hat kein Cloud-Init-Laufwerk. Fügen Sie eines unter Hardware hinzu. Diese Einstellungen bleiben bis dahin erhalten.",
    old: "Markierte Zeilen sind noch nicht auf dem Laufwerk. Erstellen Sie es neu, oder starten Sie die VM neu.",
    names: {
      ciuser: "Benutzer",
      cipassword: "Passwort",
      sshkeys: "SSH-Schlüssel",
      searchdomain: "DNS-Domain",
      nameserver: "DNS-Server",
      ciupgrade: "Pakete beim ersten Start aktualisieren",
    },
    hints: {
      ciuser: "Leer lassen für den Benutzer des Images, etwa debian.",
      cipassword: "Wird als Hash gespeichert. Leer lassen, um das Passwort zu entfernen.",
      sshkeys: "Ein öffentlicher Schlüssel pro Zeile.",
      nameserver: "Adressen, durch Leerzeichen getrennt. Leer lassen, um die des Knotens zu verwenden.",
      searchdomain: "Leer lassen, um die des Knotens zu verwenden.",
    },
    addressesOf: (card) => `Adressen von ${card}`,
    ways: { none: "keine", dhcp: "DHCP", auto: "SLAAC", static: "statisch" },
  },
};
