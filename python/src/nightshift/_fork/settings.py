"""Process-wide settings of Python and common packages, which a forked process would inherit."""

import functools
import logging
import pickle
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Any, NamedTuple

from .._reducers import dump_copy

Values = dict[str, Any]
Changes = dict[tuple[str, str], bytes]
"""By module and name, the pickled values that differ from their defaults."""

_FILE_BACKENDS = ("agg", "cairo", "pdf", "pgf", "ps", "svg")
_DECIMAL_FIELDS = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp")
_LOCALE_CATEGORIES = ("LC_COLLATE", "LC_MONETARY", "LC_NUMERIC", "LC_TIME")
_PRINT_DEFAULTS = {"precision": 8, "threshold": 1000, "edgeitems": 3, "linewidth": 75, "suppress": False}


class _Setting(NamedTuple):
    """Each function takes the module."""

    read: Callable[[Any], Values]
    write: Callable[[Any, str, Any], object]
    defaults: Callable[[Any], Mapping[str, Any]] = lambda module: {}


class _CategoryByName(type):
    """Matches a warning class and its subclasses without importing its module."""

    def __subclasscheck__(cls, subclass: type) -> bool:
        return any(f"{base.__module__}.{base.__qualname__}" == cls.__name__ for base in subclass.__mro__)


def _write_filters(warnings: Any, name: str, filters: list[tuple[Any, ...]]) -> None:
    warnings.resetwarnings()
    for action, message, category, module, line in filters:
        matcher = category if isinstance(category, type) else _CategoryByName(category, (Warning,), {})
        warnings.filters.append((action, message, matcher, module, line))


def _portable_filters(filters: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    def portable(cls: type) -> object:
        return cls if cls.__module__ == "builtins" else f"{cls.__module__}.{cls.__qualname__}"

    return [(action, message, portable(cls), module, line) for action, message, cls, module, line in filters]


def _read_levels(module: Any) -> Values:
    root = module.root
    levels = {"": root.level, "<disable>": root.manager.disable}
    for name, logger in root.manager.loggerDict.copy().items():
        if type(logger) is not module.PlaceHolder and logger.level:
            levels[name] = logger.level
    return levels


def _write_level(module: Any, name: str, level: int | None) -> None:
    if name == "<disable>":
        module.disable(level)
    else:
        module.getLogger(name).setLevel(level or module.NOTSET)


@functools.lru_cache(1)
def _read_locale(all_categories: str) -> Values:
    locale = sys.modules["locale"]
    return {name: locale.setlocale(getattr(locale, name)) for name in _LOCALE_CATEGORIES}


def _read_decimal(context: Any) -> Values:
    return {name: getattr(context, name) for name in _DECIMAL_FIELDS} | {"traps": dict(context.traps)}


def _read_numpy(numpy: Any) -> Values:
    options = numpy.get_printoptions()
    return dict(numpy.geterr()) | {name: options[name] for name in (*_PRINT_DEFAULTS, "legacy", "floatmode", "sign")}


def _numpy_defaults(numpy: Any) -> Values:
    errors = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}
    return errors | _PRINT_DEFAULTS | {"legacy": False, "floatmode": "maxprec", "sign": "-"}


def _write_numpy(numpy: Any, name: str, value: object) -> None:
    (numpy.seterr if name in numpy.geterr() else numpy.set_printoptions)(**{name: value})


def _flatten(tree: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in tree.items():
        yield from _flatten(value, f"{prefix}{name}.") if isinstance(value, dict) else [(prefix + name, value)]


def _read_matplotlib(parameters: Any) -> Values:
    values = dict(dict.items(parameters))
    del values["interactive"]
    return values if str(values["backend"]).lower() in _FILE_BACKENDS else values | {"backend": None}


_SETTINGS = {
    "warnings": _Setting(lambda module: {"filters": list(module.filters)}, _write_filters),
    "logging": _Setting(_read_levels, _write_level, lambda _: {"": logging.WARNING, "<disable>": logging.NOTSET}),
    "decimal": _Setting(
        lambda module: _read_decimal(module.getcontext()),
        lambda module, name, value: setattr(module.getcontext(), name, value),
        lambda module: _read_decimal(module.Context(28, module.ROUND_HALF_EVEN, -999999, 999999, 1, 0)),
    ),
    "locale": _Setting(
        lambda module: _read_locale(module.setlocale(module.LC_ALL)),
        lambda module, name, value: module.setlocale(getattr(module, name), value),
        lambda _: dict.fromkeys(_LOCALE_CATEGORIES, "C"),
    ),
    "sys": _Setting(
        lambda module: {"digits": module.get_int_max_str_digits()},
        lambda module, _, value: module.set_int_max_str_digits(value),
    ),
    "csv": _Setting(
        lambda module: {"limit": module.field_size_limit()},
        lambda module, _, value: module.field_size_limit(value),
        lambda _: {"limit": 131072},
    ),
    "socket": _Setting(
        lambda module: {"timeout": module.getdefaulttimeout()},
        lambda module, _, value: module.setdefaulttimeout(value),
    ),
    "numpy": _Setting(_read_numpy, _write_numpy, _numpy_defaults),
    "pandas._config.config": _Setting(
        lambda module: dict(_flatten(module._global_config)),
        lambda module, name, value: module.set_option(name, value),
        lambda module: {name: option.defval for name, option in module._registered_options.items()},
    ),
    "matplotlib": _Setting(
        lambda module: _read_matplotlib(module.rcParams),
        lambda module, name, value: module.rcParams.update({} if (name, value) == ("backend", None) else {name: value}),
        lambda module: _read_matplotlib(module.rcParamsDefault),
    ),
    "mpmath": _Setting(
        lambda module: {"prec": module.mp.prec, "pretty": module.mp.pretty},
        lambda module, name, value: setattr(module.mp, name, value),
        lambda _: {"prec": 53, "pretty": False},
    ),
    "sklearn._config": _Setting(
        lambda module: module.get_config(),
        lambda module, name, value: module.set_config(**{name: value}),
        lambda module: module._global_config,
    ),
    "torch": _Setting(
        lambda module: {"dtype": module.get_default_dtype()},
        lambda module, _, value: module.set_default_dtype(value),
        lambda module: {"dtype": module.float32},
    ),
    "multiprocessing.shared_memory": _Setting(
        lambda _: {"is_used": True}, lambda module, *_: setattr(module, "resource_tracker", _NoTracker)
    ),
}


class _NoTracker:
    """An interpreter's tracker would remove the segments that it attached to, although they are the caller's."""

    register = unregister = staticmethod(lambda name, kind: None)


def read_settings() -> dict[str, Values]:
    values = {}
    for name, setting in _SETTINGS.items():
        if name in sys.modules:
            try:
                values[name] = setting.read(sys.modules[name])
            except AttributeError, KeyError:  # It is still being imported, or is a version without this setting.
                continue
    return values


def changes_in(settings: dict[str, Values]) -> Changes:
    changes = {}
    for module, values in settings.items():
        defaults = _SETTINGS[module].defaults(sys.modules[module])
        for name, value in values.items():
            if value is defaults.get(name) or value == defaults.get(name):
                continue
            try:
                changes[module, name] = dump_copy(_portable_filters(value) if module == "warnings" else value)
            except Exception as error:
                logging.getLogger("nightshift").warning("nightshift: calls lack %s of %s: %r", name, module, error)
    return changes


class AppliedSettings:
    """A worker's side. It sets what has changed in the caller, except what the initializer has set."""

    def __init__(self) -> None:
        self._applied: Changes = {}
        self._pinned: set[tuple[str, str]] = set()

    def look_again(self) -> None:
        """After imports, which may have set what the caller has since reset. The next update writes everything."""
        self._applied = dict.fromkeys(changes_in(read_settings()), b"")

    def update(self, changes: Changes) -> None:
        if changes is self._applied:
            return
        for key in (self._applied | changes).keys() - self._pinned:
            if self._applied.get(key) != changes.get(key):
                self._write(*key, changes.get(key))
        self._applied = changes

    @contextmanager
    def initializing(self) -> Iterator[None]:
        before = read_settings()
        yield
        for module, values in read_settings().items():
            old = before.get(module) or _SETTINGS[module].defaults(sys.modules[module])
            self._pinned |= {(module, name) for name, value in values.items() if old.get(name) != value}

    def _write(self, name: str, key: str, pickled: bytes | None) -> None:
        with suppress(ImportError):  # No call can use it here.
            module, setting = import_module(name), _SETTINGS[name]
            setting.write(module, key, setting.defaults(module).get(key) if pickled is None else pickle.loads(pickled))
