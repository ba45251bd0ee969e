"""Has a permit for the tests that call a destroying method themselves, and are not about its gate."""

from typing import cast

from kvorum.core.keep.permit import Permit, Thing


class _Anything:
    def covers(self, thing: Thing) -> bool:
        return True

    def check(self, *things: Thing) -> None:
        return


ANYTHING = cast(Permit, _Anything())
