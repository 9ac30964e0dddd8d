"""The finished results of a named executor, which a later run of the program gets back."""

import contextlib
import functools
import hashlib
import json
import logging
import os
import sqlite3
import sys
import threading
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from ._digest import digest_of_call
from ._endpoint import cache_dir
from ._errors import NightshiftError
from ._file_access import file_digest, is_installed

MAX_ROW_BYTES = 64 * 1024**2
BUSY_TIMEOUT_S = 60

_SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS facts (id TEXT PRIMARY KEY, json TEXT);
    CREATE TABLE IF NOT EXISTS results (
        call TEXT, part INTEGER, script TEXT, process TEXT, packages TEXT, imported TEXT, data BLOB,
        PRIMARY KEY (call, part)
    );
"""

logger = logging.getLogger("nightshift")

Facts = Mapping[str, str]
"""Digests of what a result depends on, by a name that the user knows."""


class Ticket(NamedTuple):
    """Identifies a call. Its stored result holds while the facts are the same, and is replaced otherwise."""

    call: str
    script: Facts
    process: Facts


class ResultStore:
    """Thread-safe. Trouble with the disk after the start costs stored results, not calls."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._root = os.getcwd()
        self._packages = _installed_packages()
        self._occurrences: Counter[str] = Counter()
        self._warned: set[str] = set()
        self._lock = threading.RLock()
        self._load_facts = functools.lru_cache(256)(self._read_facts)
        self.path = cache_dir() / "python-results" / f"{quote(name, safe='')}.sqlite"
        try:
            self.path.parent.mkdir(0o700, parents=True, exist_ok=True)
            self._database = sqlite3.connect(self.path, timeout=BUSY_TIMEOUT_S, check_same_thread=False)
            self._database.executescript(_SCHEMA)
        except (OSError, sqlite3.OperationalError) as error:
            remedy = "make room there, or set NIGHTSHIFT_CACHE to a directory on a local disk"
            raise NightshiftError("NS_E_DISK", f"cannot store results in {self.path}: {error}", remedy) from error
        except sqlite3.Error as error:
            remedy = "delete it to compute its results again"
            raise NightshiftError("NS_E_DATA_CORRUPT", f"{self.path} is corrupt: {error}", remedy) from error

    def ticket_for(self, call: object, script: Facts, process: Facts) -> Ticket | None:
        """Equal calls are numbered, because they may be meant to differ, as in a Monte Carlo simulation."""
        digest = digest_of_call((os.getcwd(), call))
        if unknown := [name for name, each in {"an argument": digest, **script, **process}.items() if not each]:
            self._warn(f"a result is not stored, because {unknown[0]} cannot be compared between runs")
            return None
        with self._lock:
            self._occurrences[digest] += 1
            return Ticket(f"{digest} {self._occurrences[digest]}", script, process)

    def find(self, ticket: Ticket) -> bytes | None:
        query = "SELECT script, process, packages, imported, data FROM results WHERE call = ? ORDER BY part"
        try:
            with self._lock:
                rows = self._database.execute(query, [ticket.call]).fetchall()
                if not rows:
                    return None
                script, process, packages, imported = map(self._load_facts, rows[0][:4])
        except (sqlite3.Error, ValueError, TypeError) as error:
            self._warn(f"cannot read stored results from {self.path}: {error}")
            return None
        # A package that was installed since cannot have had a part in the result.
        changed = _differing(script, ticket.script) | _differing(process, ticket.process)
        changed |= packages.keys() - self._packages.keys()
        changed |= {path for path, digest in imported.items() if file_digest(Path(self._root, path)) != digest}
        if changed:
            self._warn(f'stored results of "{self._name}" are computed again, because {_labels(changed)} changed')
        return None if changed else b"".join(row[4] for row in rows)

    def save(self, results: Iterable[tuple[Ticket, Facts, memoryview]]) -> None:
        """Takes for each result the digests of the files that only its interpreter had imported."""
        try:
            with self._lock, self._database:
                ids: dict[int, tuple[str, Facts]] = {}
                for ticket, imported, data in results:
                    groups = ticket.script, ticket.process, self._packages, imported
                    for facts in groups:
                        if id(facts) not in ids:
                            ids[id(facts)] = self._write_facts(facts), facts
                    self._database.execute("DELETE FROM results WHERE call = ?", [ticket.call])
                    for start in range(0, len(data), MAX_ROW_BYTES):
                        row = ticket.call, start, *(ids[id(facts)][0] for facts in groups), data[start:][:MAX_ROW_BYTES]
                        self._database.execute("INSERT INTO results VALUES (?, ?, ?, ?, ?, ?, ?)", row)
        except sqlite3.Error as error:
            self._warn(f"cannot store results in {self.path}: {error}")

    def close(self) -> None:
        with self._lock, contextlib.suppress(sqlite3.Error):
            self._database.close()

    def _read_facts(self, key: str) -> dict[str, str]:
        return dict(json.loads(self._database.execute("SELECT json FROM facts WHERE id = ?", [key]).fetchone()[0]))

    def _write_facts(self, facts: Facts) -> str:
        text = json.dumps(facts, sort_keys=True)
        key = hashlib.sha256(text.encode()).hexdigest()[:32]
        self._database.execute("INSERT OR IGNORE INTO facts VALUES (?, ?)", [key, text])
        return key

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            logger.warning("nightshift: %s", message)


def _differing(old: Facts, new: Facts) -> set[str]:
    return set() if old == new else {name for name in {*old, *new} if old.get(name) != new.get(name)}


def _labels(names: set[str]) -> str:
    """Shortens the variables of a definition to its name."""
    labels = sorted({name.partition("#")[0] for name in names})
    return ", ".join(labels[:5]) + (" and more" if len(labels) > 5 else "")


def _installed_packages() -> dict[str, str]:
    """The name of each holds its version."""
    directories = [Path(path) for path in sys.path if isinstance(path, str) and is_installed(path)]
    names = [info.stem for directory in directories for info in directory.glob("*.*-info")]
    return dict.fromkeys([f"Python {sys.version.split()[0]}", *names], "")
