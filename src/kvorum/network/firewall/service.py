"""Sets up this node's firewall."""

from __future__ import annotations

from functools import partial

from kvorum.api.wiring import Base, Phase, together
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.host_network.links.filter import CardFilters
from kvorum.network.firewall import load_problems
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.loader import CHECK as RULES_CHECK
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.upkeep import CHECK as CONSENT_CHECK
from kvorum.network.firewall.upkeep import Upkeep


def set_up(base: Base) -> None:
    """Create the loader, and let it admit the guests' cards."""
    store, checks, manager = base.store, base.checks, base.get(GuestManager)
    cards = base.get(CardFilters)
    loader = Loader(
        store,
        base.paths,
        Kernel(base.paths) if base.host.systemd else None,
        base.peers,
        lambda: [guest.config for guest in manager.all_running()],
        cards.changed.notify,
    )
    cards.add(base.add(Loader, loader))
    checks.add(RULES_CHECK, lambda: load_problems.find(loader, store.node), on=[cards.changed.watch])
    guests = store.on_files(*(each.config_folder(store.node) for each in GuestType))
    find = partial(load_problems.find_blocked_dhcp, loader, manager.registry)
    checks.add("firewall-dhcp", find, on=[cards.changed.watch, guests])

    upkeep = Upkeep(store, base.warn, partial(checks.run_soon, CONSENT_CHECK))
    checks.add(CONSENT_CHECK, upkeep.problems)
    base.run("firewall", together(loader.running(), upkeep.running()), Phase.FIREWALL)
