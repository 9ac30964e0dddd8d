"""Notices that the script assigns a global the object that it already has, as `count = 0` or `model = None` can.

That resets what calls have made of the global, but leaves no trace in the caller: not even a dict's
watchers report it. A key of our own is compared on each access, though. Such a key turns off the interpreter's cache of
global lookups, so it is used only for a global that calls assign and that the script may assign again.
"""

import dis
import sys
from collections import Counter

from .._reducers import main_globals

_STORES = {code for name, code in dis.opmap.items() if name.startswith(("STORE_", "DELETE_"))}

counts: Counter[str] = Counter()
"""By name, a number that grows whenever a watched global is assigned."""


class _WatchedName(str):
    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        frame = sys._getframe().f_back
        is_equal = str.__eq__(self, other)
        if is_equal is True and frame is not None and frame.f_globals.get("__name__") == "__main__":
            code, offset = frame.f_code.co_code, frame.f_lasti
            while code[offset] == dis.EXTENDED_ARG:
                offset += 2
            if code[offset] in _STORES:
                counts[str(self)] += 1
        return is_equal

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)


def watch(names: set[str]) -> None:
    main = main_globals()
    plain = [key for key in list(main) if type(key) is str and key in names] if names else []
    # No bytecode runs between removal and insertion, so other threads never miss a global.
    main.update(zip(map(_WatchedName, plain), map(main.pop, plain), strict=True))
