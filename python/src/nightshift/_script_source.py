"""Reads the script's top level, which workers do not run: what it imports, and what it changes in packages."""

import ast
import contextlib
import hashlib
import linecache
import os
import re
import sys
from collections.abc import Collection, Iterator
from importlib.util import resolve_name

from ._file_access import is_installed
from ._reducers import main_globals

_SETTER = re.compile(r"(set|register|unregister|enable|disable|install|patch|monkey_patch|configure|add)(_\w+)?|set\w+")
_OTHER_SETTERS = {"use", "seed", "manual_seed", "update", "append", "pickle"}
_SHARED = re.compile(
    r"(os\.environ|sys|warnings|logging|decimal|locale|gc|signal|atexit|faulthandler|multiprocessing|joblib|nightshift"
    r"|random|socket\.setdefaulttimeout|numpy\.(seterr|set_printoptions|add|append|setdiff1d|setxor1d)"
    r"|pandas\.(set_option|options)|mpmath\.mp|sklearn\.set_config|torch\.(set_default_dtype|set_num_threads)"
    r"|matplotlib\.(use|(pyplot\.)?(rcParams|style))|seaborn\.set\w*)(\.|$)"
)
"""What _settings.py sends, and what concerns only the calling process."""
_UNSHARED_EXCEPTIONS = re.compile(r"logging\.(set\w+Factory|setLoggerClass)")


class ScriptSource:
    def __init__(self) -> None:
        self.project_text = b""
        self._parsed_count = 0
        self._imports: list[str] = []
        self._bound: dict[str, tuple[str, ...]] = {}
        """For each imported name, the module, and the attribute of a from-import."""
        self._star_imports: list[str] = []
        self._changes: dict[str, None] = {}

    @property
    def is_launcher(self) -> bool:
        """As with `python -m pytest`. The children of a spawning pool then import only what calls need."""
        return is_installed(str(main_globals().get("__file__", "")))

    def imports(self) -> list[str]:
        """The modules that the script has imported so far, in its order."""
        self._parse()
        return [name for name in dict.fromkeys(self._imports) if name in sys.modules]

    def origin_of(self, name: str, value: object) -> tuple[str, ...] | None:
        """The module and attribute from which the script imported this global."""
        self._parse()
        for origin in (self._bound.get(name, ()), *((module, name) for module in self._star_imports)):
            if len(origin) == 2 and getattr(sys.modules.get(origin[0]), origin[1], None) is value:
                return origin
        return None

    def unshared_settings(self, words: Collection[str], repeated: Collection[str]) -> Iterator[str]:
        """`words` are those of a call's code, and `repeated` those of the initializer's."""
        self._parse()
        for target in self._changes:
            last = target.rpartition(".")[2]
            if last not in repeated and (not last.endswith("seed") or {"random", "rand", "randn"} & {*words}):
                yield f"your script changes an installed package with {target}, and calls do not see that; " + (
                    "pass a seed to each call" if last.endswith("seed") else "repeat it in an initializer"
                )

    def process_dependencies(self, words: Collection[str], strings: Collection[str]) -> dict[str, str]:
        """The environment variables that some code names, and the arguments if some code reads them."""
        quoted = set(re.findall(rb"""["'](\w+)["']""", self.project_text))
        named = {f"${name}": value for name, value in os.environ.items() if name in strings or name.encode() in quoted}
        if any(word in words or word.encode() in self.project_text for word in ("argv", "parse_args")):
            named["sys.argv"] = ascii(sys.argv)
        return {name: hashlib.sha256(os.fsencode(value)).hexdigest()[:32] for name, value in named.items()}

    def _parse(self) -> None:
        texts = [] if self.is_launcher else _source_texts()
        for text in texts[self._parsed_count :]:
            with contextlib.suppress(SyntaxError, ValueError, RecursionError):
                self._visit(ast.parse(text).body, is_guarded=False)
        self._parsed_count = len(texts)

    def _visit(self, statements: list[ast.stmt], is_guarded: bool) -> None:
        for statement in statements:
            if isinstance(statement, (ast.Import, ast.ImportFrom)):
                self._record_import(statement)
            elif not is_guarded:  # A spawning pool does not repeat what is guarded either.
                for target in _changed_by(statement):
                    self._record_change(target)
            if isinstance(statement, (ast.If, ast.Try, ast.With, ast.For, ast.While)):
                is_guard = isinstance(statement, ast.If) and "__main__" in ast.dump(statement.test)
                blocks = [getattr(statement, name, []) for name in ("body", "orelse", "finalbody")]
                blocks += [handler.body for handler in getattr(statement, "handlers", [])]
                for block in blocks:
                    self._visit(block, is_guarded or is_guard)

    def _record_import(self, statement: ast.Import | ast.ImportFrom) -> None:
        if isinstance(statement, ast.Import):
            for alias in statement.names:
                self._imports.append(alias.name)
                top = alias.name.partition(".")[0]
                self._bound[alias.asname or top] = (alias.name if alias.asname else top,)
            return
        try:
            module = resolve_name("." * statement.level + (statement.module or ""), main_globals().get("__package__"))
        except ImportError:
            return
        self._imports.append(module)
        for alias in statement.names:
            self._imports.append(f"{module}.{alias.name}")
            self._bound[alias.asname or alias.name] = module, alias.name
            if alias.name == "*":
                self._star_imports.append(module)

    def _record_change(self, target: ast.expr) -> None:
        path: list[str] = []
        target = target.func if isinstance(target, ast.Call) else target
        while isinstance(target, (ast.Attribute, ast.Subscript)):  # Not through a call, as in plt.gca().set_title().
            path[:0] = [target.attr] if isinstance(target, ast.Attribute) else []
            target = target.value
        origin = self._bound.get(target.id) if isinstance(target, ast.Name) else None
        module = sys.modules.get(origin[0]) if origin else None
        if origin and module and is_installed(str(getattr(module, "__file__", os.__file__))):
            name = ".".join((*origin, *path))
            if not _SHARED.match(name) or _UNSHARED_EXCEPTIONS.match(name):
                self._changes[name] = None


def _changed_by(statement: ast.stmt) -> list[ast.expr]:
    """What a statement assigns to, or calls for what its name suggests is a lasting effect."""
    if isinstance(statement, (ast.Assign, ast.AugAssign)):
        targets = statement.targets if isinstance(statement, ast.Assign) else [statement.target]
        return [target for target in targets if isinstance(target, (ast.Attribute, ast.Subscript))]
    if isinstance(statement, (ast.FunctionDef, ast.ClassDef)):
        return [each for each in statement.decorator_list if _last_name(each).startswith("register")]
    if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Call):
        name = _last_name(statement.value)
        return [statement.value] if name in _OTHER_SETTERS or _SETTER.fullmatch(name) else []
    return []


def _last_name(expression: ast.expr) -> str:
    while isinstance(expression, ast.Call):
        expression = expression.func
    return str(getattr(expression, "attr", None) or getattr(expression, "id", ""))


def _source_texts() -> list[str]:
    """The script, or a notebook's cells so far."""
    main = main_globals()
    if "get_ipython" in main and isinstance(main.get("_ih"), list):
        return list(main["_ih"])
    if isinstance(main.get("__file__"), str):
        return ["".join(linecache.getlines(main["__file__"]))]
    return [sys.orig_argv[-len(sys.argv)]] if sys.argv[:1] == ["-c"] else []
