"""Reads the script's source, which workers do not run: what it imports, assigns, and changes in packages."""

import ast
import contextlib
import hashlib
import linecache
import os
import re
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator
from importlib.util import resolve_name
from typing import NamedTuple

from .._file_access import is_installed
from .._reducers import main_globals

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


class _Assignment(NamedTuple):
    name: str
    function: str
    """Empty at the top level."""
    is_repeated: bool
    value: ast.expr | None


class ScriptSource:
    def __init__(self) -> None:
        self.project_text = b""
        self._parsed_count = 0
        self._imports: list[str] = []
        self._bound: dict[str, tuple[str, ...]] = {}
        """For each imported name, the module, and the attribute of a from-import."""
        self._star_imports: list[str] = []
        self._changes: dict[str, str] = {}
        """What is changed in packages, and by which function. Calls that run that function lack nothing."""
        self._function = ""
        self._import_statements: defaultdict[str, list[str]] = defaultdict(list)
        self._functions: defaultdict[str, list[ast.FunctionDef]] = defaultdict(list)
        """By the name that calls them, the functions and methods that have not been followed yet."""
        self._modules: dict[str, ScriptSource] = {}
        """The project's modules whose functions the top level calls."""
        self._trees: list[ast.Module] = []
        self._assignments: list[_Assignment] | None = None

    @property
    def is_launcher(self) -> bool:
        """As with `python -m pytest`. The children of a spawning pool then import only what calls need."""
        return is_installed(str(main_globals().get("__file__", "")))

    def imports(self) -> list[str]:
        """The modules that the script has imported so far, in its order."""
        self._parse()
        return [name for name in dict.fromkeys(self._imports) if name in sys.modules]

    def imports_of(self, name: str) -> list[str]:
        """The import statements that bind this global."""
        self._parse()
        return self._import_statements[name]

    def assigned_again(self, names: set[str], of_calls: Collection[str]) -> set[str]:
        """The globals that the script may set to the value that they have. `of_calls` are the functions of a call."""
        self._parse()
        main = main_globals()
        if not self._trees or "get_ipython" in main:  # Its code is still to come.
            return names
        if self._assignments is None:
            self._assignments = list(_assignments_in(self._trees[0], "", None, False))
        found: set[str] = set()
        seen: set[str] = set()
        for name, function, is_repeated, value in self._assignments:
            if name in names and function in of_calls:  # The script may use that function too.
                if isinstance(value, ast.Constant) and value.value is main.get(name):
                    found.add(name)
            elif name in names:
                (found if is_repeated or name in seen else seen).add(name)
        return found

    def origin_of(self, name: str, value: object) -> tuple[str, ...] | None:
        """The module and attribute from which the script imported this global."""
        self._parse()
        for origin in (self._bound.get(name, ()), *((module, name) for module in self._star_imports)):
            if len(origin) == 2 and getattr(sys.modules.get(origin[0]), origin[1], None) is value:
                return origin
        return None

    def unshared_settings(
        self, words: Collection[str], repeated: Collection[str], of_calls: Collection[str]
    ) -> Iterator[str]:
        """`words` are those of a call's code, and `repeated` those of the initializer's. `of_calls` are functions."""
        self._parse()
        for target, function in self._changes.items():
            last = target.rpartition(".")[2]
            is_repeated = last in repeated or any(function in names for names in (words, repeated, of_calls))
            if not is_repeated and (not last.endswith("seed") or {"random", "rand", "randn"} & {*words}):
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
                self._trees.append(ast.parse(text))
                self._visit(self._trees[-1].body, is_guarded=False)
        self._parsed_count = len(texts)

    def _visit(self, statements: list[ast.stmt], is_guarded: bool) -> None:
        for statement in statements:
            if isinstance(statement, (ast.Import, ast.ImportFrom)):
                self._record_import(statement)
            elif not is_guarded:  # A spawning pool does not repeat what is guarded either.
                for target in _changed_by(statement):
                    self._record_change(target)
                for call in _calls_in(statement):
                    self._follow(call)
            for each in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
                if isinstance(each, ast.FunctionDef):
                    self._functions[getattr(statement, "name", "") if each.name == "__init__" else each.name].append(
                        each
                    )
            if isinstance(statement, (ast.If, ast.Try, ast.With, ast.For, ast.While)):
                is_guard = isinstance(statement, ast.If) and "__main__" in ast.dump(statement.test)
                blocks = [getattr(statement, name, []) for name in ("body", "orelse", "finalbody")]
                blocks += [handler.body for handler in getattr(statement, "handlers", [])]
                for block in blocks:
                    self._visit(block, is_guarded or is_guard)

    def _follow(self, call: ast.Call) -> None:
        """What a function of the script or the project does for the top level counts as done there."""
        path = self._imported_path(call.func)
        if not path:
            return self._visit_function(_last_name(call))
        module, _, name = ".".join(path).rpartition(".")
        file = getattr(sys.modules.get(module), "__dict__", {}).get("__file__")
        if isinstance(file, str) and file.endswith(".py") and not is_installed(file) and not _SHARED.match(module):
            if module not in self._modules:
                source = self._modules[module] = ScriptSource()
                source._changes, source._modules = self._changes, self._modules
                source._visit(ast.parse("".join(linecache.getlines(file))).body, is_guarded=True)
            self._modules[module]._visit_function(name)

    def _visit_function(self, name: str) -> None:
        for function in self._functions.pop(name, []):
            scope = ScriptSource()
            scope._changes, scope._modules, scope._functions = self._changes, self._modules, self._functions
            scope._function = name
            nodes = list(ast.walk(function))
            local = {node.arg for node in nodes if isinstance(node, ast.arg)}
            local |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
            scope._bound = {each: origin for each, origin in self._bound.items() if each not in local}
            scope._visit(function.body, is_guarded=False)

    def _record_import(self, statement: ast.Import | ast.ImportFrom) -> None:
        if isinstance(statement, ast.Import):
            for alias in statement.names:
                self._imports.append(alias.name)
                top = alias.name.partition(".")[0]
                self._bound[alias.asname or top] = (alias.name if alias.asname else top,)
                self._import_statements[alias.asname or top].append(f"import {ast.unparse(alias)}")
            return
        try:
            module = resolve_name("." * statement.level + (statement.module or ""), main_globals().get("__package__"))
        except ImportError:
            return
        self._imports.append(module)
        for alias in statement.names:
            self._imports.append(f"{module}.{alias.name}")
            self._bound[alias.asname or alias.name] = module, alias.name
            self._import_statements[alias.asname or alias.name].append(f"from {module} import {ast.unparse(alias)}")
            if alias.name == "*":
                self._star_imports.append(module)

    def _imported_path(self, target: ast.expr) -> tuple[str, ...]:
        """The module and attributes that an expression names. Empty unless it starts with an imported name."""
        path: list[str] = []
        while isinstance(target, (ast.Attribute, ast.Subscript)):  # Not through a call, as in plt.gca().set_title().
            path[:0] = [target.attr] if isinstance(target, ast.Attribute) else []
            target = target.value
        origin = self._bound.get(target.id) if isinstance(target, ast.Name) else None
        return (*origin, *path) if origin else ()

    def _record_change(self, target: ast.expr) -> None:
        path = self._imported_path(target.func if isinstance(target, ast.Call) else target)
        module = sys.modules.get(path[0]) if path else None
        if module and is_installed(str(getattr(module, "__file__", os.__file__))):
            name = ".".join(path)
            if not _SHARED.match(name) or _UNSHARED_EXCEPTIONS.match(name):
                self._changes[name] = self._function


def _assignments_in(
    node: ast.AST, function: str, declared: set[str] | None, is_repeated: bool
) -> Iterator[_Assignment]:
    """The assignments to globals. `declared` has the names in the `global` statements of the enclosing function."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, (ast.FunctionDef, ast.AsyncFunctionDef)):
            names = {name for each in ast.walk(child) if isinstance(each, ast.Global) for name in each.names}
            yield from _assignments_in(child, child.name, names, True) if names else ()
        elif isinstance(child, ast.Name):
            if isinstance(child.ctx, ast.Store) and (declared is None or child.id in declared):
                yield _Assignment(child.id, function, is_repeated, node.value if isinstance(node, ast.Assign) else None)
        elif not isinstance(child, ast.BinOp):  # A long sum is nested too deeply for recursion.
            yield from _assignments_in(
                child, function, declared, is_repeated or isinstance(child, (ast.For, ast.While))
            )


def _calls_in(statement: ast.stmt) -> list[ast.Call]:
    is_simple = isinstance(statement, (ast.Expr, ast.Assign, ast.AnnAssign, ast.Return))
    return [node for node in ast.walk(statement) if isinstance(node, ast.Call)] if is_simple else []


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
