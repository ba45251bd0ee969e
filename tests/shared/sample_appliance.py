"""A small OVF appliance named "web", with two CPUs, a disk, a network card and a CD drive."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

RASD = "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData"
OVF = f"""<Envelope xmlns:rasd="{RASD}">
<References><File id="f" href="disk.img"/></References>
<DiskSection><Disk diskId="d" fileRef="f"/></DiskSection>
<VirtualSystem id="web"><VirtualHardwareSection>
<Item><rasd:InstanceID>1</rasd:InstanceID><rasd:ResourceType>3</rasd:ResourceType>
<rasd:VirtualQuantity>2</rasd:VirtualQuantity></Item>
<Item><rasd:InstanceID>2</rasd:InstanceID><rasd:ResourceType>20</rasd:ResourceType></Item>
<Item><rasd:InstanceID>3</rasd:InstanceID><rasd:ResourceType>17</rasd:ResourceType>
<rasd:Parent>2</rasd:Parent><rasd:HostResource>ovf:/disk/d</rasd:HostResource></Item>
<Item><rasd:InstanceID>4</rasd:InstanceID><rasd:ResourceType>10</rasd:ResourceType></Item>
<Item><rasd:InstanceID>5</rasd:InstanceID><rasd:ResourceType>15</rasd:ResourceType></Item>
</VirtualHardwareSection></VirtualSystem></Envelope>""".encode()
DISK = b"boot".ljust(510, b"\0") + b"\x55\xaa" + b"\0" * (2 << 20)


def write_ova(path: Path) -> None:
    with tarfile.open(path, "w") as tar:
        for name, data in (("x.ovf", OVF), ("disk.img", DISK)):
            info = tarfile.TarInfo(name)
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
