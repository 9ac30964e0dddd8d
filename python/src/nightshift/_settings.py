"""Warns about `config.SCALE = 3` in the caller, which workers miss because they import `config` afresh."""

import ast
import contextlib
import logging
import re
from collections.abc import Mapping

# Parsing every module of a large project would take seconds.
_LITERAL_ASSIGNMENT = re.compile(r"""^([A-Za-z]\w*)(?:: *\w+)? *= *((?:[-\d"']|True|False).*)""", re.MULTILINE)


class ModuleSettings:
    """The public globals that a module sets to a literal number, string or boolean."""

    def __init__(self, namespace: Mapping[str, object], source: bytes) -> None:
        self._namespace = namespace
        self._source = source
        self._literals: dict[str, object] = {}
        for name, literal in _LITERAL_ASSIGNMENT.findall(source.decode(errors="replace")):
            with contextlib.suppress(SyntaxError, ValueError, TypeError):
                self._literals[name] = ast.literal_eval(literal)

    def warn_of_changes(self) -> None:
        for name, literal in self._literals.copy().items():
            value = self._namespace.get(name, literal)
            if not isinstance(literal, (int, float, str)) or (type(value) is type(literal) and value == literal):
                continue
            self._literals.pop(name, None)
            if self._is_assigned_once(name):
                logging.getLogger("nightshift").warning(
                    "nightshift: %s.%s has changed, but calls see %r; pass it, or set it in an initializer",
                    self._namespace["__name__"],
                    name,
                    literal,
                )

    def _is_assigned_once(self, name: str) -> bool:
        try:
            return _count_assignments(ast.parse(self._source), name) == 1
        except (SyntaxError, ValueError, RecursionError):
            return False


def _count_assignments(node: ast.AST, name: str) -> int:
    """Those outside functions, which the import repeats."""
    if isinstance(node, ast.Name):
        return node.id == name and isinstance(node.ctx, ast.Store)
    if isinstance(node, ast.alias):
        return (node.asname or node.name) in (name, "*")
    if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
        return 0
    return sum(_count_assignments(child, name) for child in ast.iter_child_nodes(node))
