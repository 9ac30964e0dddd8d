"""Finds out from bytecode which of the script's globals a function can use."""

import dis
import functools
import re
from dataclasses import dataclass, field
from types import CodeType
from typing import Any

IDENTIFIER = re.compile(r"[^\W\d]\w*")

_READS = {"LOAD_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"}
_WRITES = {"STORE_GLOBAL", "DELETE_GLOBAL"}
_DYNAMIC_BUILTINS = {"eval", "exec", "globals"}
_DYNAMIC_ATTRIBUTES = {"modules", "_getframe", "currentframe", "f_globals", "__globals__", "__main__"}


@dataclass(frozen=True, eq=False)
class CodeUse:
    """Of one function, including those that it defines."""

    reads: frozenset[str]
    writes: frozenset[str]
    words: frozenset[str]
    """Globals, attributes and imported modules."""
    strings: frozenset[str]
    hints: frozenset[str]
    """Names in annotations, which few calls evaluate."""
    name: str
    quoted_hints: frozenset[str] = frozenset()
    """The strings in the code of annotations: quoted types, but also the names that are annotated."""

    @property
    def is_dynamic(self) -> bool:
        """Whether it may compute the name of a global. `model.modules()` is common, and does not."""
        attributes = self.words & _DYNAMIC_ATTRIBUTES - (set() if "sys" in self.words else {"modules"})
        return bool(attributes or self.reads & _DYNAMIC_BUILTINS or "__main__" in self.strings)


@dataclass(slots=True)
class Needs:
    """What a pickle refers to, and an interpreter must therefore have."""

    names: set[str] = field(default_factory=set)
    definitions: dict[str, Any] = field(default_factory=dict)
    code: set[CodeUse] = field(default_factory=set)
    """Of the functions whose globals are the script's."""

    def update(self, other: Needs) -> None:
        self.names |= other.names
        self.definitions |= other.definitions
        self.code |= other.code

    def identity(self) -> tuple[object, ...]:
        return frozenset(self.names), frozenset(self.definitions), frozenset(self.code)


@functools.lru_cache(maxsize=4096)
def use_of(code: CodeType) -> CodeUse:
    instructions = list(dis.get_instructions(code))
    nested = [use_of(constant) for constant in code.co_consts if isinstance(constant, CodeType)]
    # A docstring is a constant that no instruction loads.
    loaded = [each.argval for each in instructions if each.opcode in dis.hasconst]
    loaded += [item for constant in loaded if isinstance(constant, (tuple, frozenset)) for item in constant]
    use = CodeUse(
        frozenset(each.argval for each in instructions if each.opname in _READS).union(*(n.reads for n in nested)),
        frozenset(each.argval for each in instructions if each.opname in _WRITES).union(*(n.writes for n in nested)),
        frozenset(code.co_names).union(*(each.words for each in nested)),
        frozenset(each for each in loaded if isinstance(each, str)).union(*(each.strings for each in nested)),
        frozenset().union(*(each.hints for each in nested)),
        code.co_name,
    )
    if code.co_name != "__annotate__":
        return use
    nothing: frozenset[str] = frozenset()
    return CodeUse(nothing, nothing, nothing, nothing, use.reads, use.name, use.strings)
