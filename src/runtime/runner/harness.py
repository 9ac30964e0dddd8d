"""Runs a script in Pyodide as `python main.py` does.

These definitions are part of the memory snapshot. Each runner calls `prepare`, then `run`.
"""

import asyncio
import atexit
import builtins
import contextlib
import errno
import gc
import importlib.abc
import importlib.machinery
import importlib.util
import io
import json
import marshal
import os
import posix
import random
import sys
import time
import traceback
import types
import zipimport

# These reach JavaScript.
HIDDEN_MODULES = {"js", "pyodide", "_pyodide", "pyodide_js", "_pyodide_core", "_pyodide_impl", "webbrowser_pyodide"}

# Appended to the last log line, which errors truncate to 300 characters.
PACKAGES_HINT = (
    "python-wasm has the standard library, and the packages listed in requirements.txt. For "
    "others set platform in manifest.json to docker, with an image that has them, or to host for your own machines"
)


class Unavailable(Exception):
    """Stands in for each class and function of `pyodide`. It is an exception, so that `except` can name it."""

    def __init__(self, *args: object, **options: object) -> None:
        raise OSError(errno.ENOSYS, "This sandbox has no JavaScript and no network")


class Hidden(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """Wheels such as urllib3's import `js` and `pyodide` on any Emscripten, so they get inert stand-ins."""

    packages_dir = "\0"

    def find_spec(self, name: str, path: object = None, target: object = None) -> importlib.machinery.ModuleSpec | None:
        top = name.partition(".")[0]
        if top not in HIDDEN_MODULES:
            return None
        callers = (frame.f_code.co_filename for frame, _ in traceback.walk_stack(sys._getframe()))
        if top in ("js", "pyodide") and any(file.startswith(self.packages_dir) for file in callers):
            return importlib.machinery.ModuleSpec(name, self, is_package=top == "pyodide")
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)

    def exec_module(self, module: types.ModuleType) -> None:
        def attribute(name: str) -> type:
            # `js` stays empty, since wheels test it for features
            if module.__name__ == "js" or name.startswith("__"):
                raise AttributeError(f"This sandbox has no JavaScript, and so no {module.__name__}.{name}")
            return Unavailable

        module.__getattr__ = attribute


def hide_javascript() -> None:
    for name in [n for n in sys.modules if n.partition(".")[0] in HIDDEN_MODULES]:
        loader = getattr(sys.modules.pop(name), "__loader__", None)
        # this Pyodide proxy would be reachable through gc
        if hasattr(loader, "jsproxy"):
            del loader.jsproxy
    sys.meta_path[:] = [Hidden()] + [
        f for f in sys.meta_path if "yodide" not in type(f).__module__ and "yodide" not in getattr(f, "__module__", "")
    ]


def system(command: object) -> int:
    raise OSError(errno.ENOSYS, "This sandbox does not run processes")


class Sleeper:
    def select(self, timeout: float | None) -> list[object]:
        if timeout is None:
            raise RuntimeError("asyncio waits for something that cannot happen in this sandbox")
        time.sleep(max(0, timeout))
        return []

    def close(self) -> None:
        pass


class Loop(asyncio.BaseEventLoop):
    def __init__(self) -> None:
        super().__init__()
        self._selector = Sleeper()

    def _process_events(self, events: object) -> None:
        pass

    def _write_to_self(self) -> None:
        pass


class Policy(asyncio.events._BaseDefaultEventLoopPolicy):
    _loop_factory = Loop


def restore_asyncio() -> None:
    """Replaces Pyodide's event loop, which needs JavaScript, with one that can only sleep."""
    asyncio.events._set_running_loop(None)
    asyncio.events._event_loop_policy = Policy()
    asyncio.run = asyncio.runners.run


def cache_library_code() -> None:
    """zipimport compiles each module of the standard library twice. What numpy needs is compiled for the snapshot."""
    library = json.__loader__.archive
    compile_module = zipimport._get_module_code
    compiled: dict[tuple[str, str], object] = {}

    def get_module_code(importer: zipimport.zipimporter, name: str) -> object:
        if importer.archive != library:
            return compile_module(importer, name)
        if (importer.prefix, name) not in compiled:
            compiled[importer.prefix, name] = compile_module(importer, name)
        return compiled[importer.prefix, name]

    zipimport._get_module_code = get_module_code
    # not imported, so that an app's own modules of these names still win
    for name in ("ctypes", "ctypes._endian", "hmac", "platform", "secrets", "sysconfig"):
        zipimport.zipimporter(os.path.join(library, *name.split(".")[:-1])).get_code(name)


def use_bytecode(path: str) -> None:
    """Takes the code of unchanged modules from the file that data/blocks/python-bytecode.ts writes."""
    try:
        with open(path, "rb") as file:
            start = 4 + int.from_bytes(file.read(4))
            index = dict(marshal.loads(file.read(start - 4)))
    except (OSError, EOFError, ValueError, TypeError, MemoryError, OverflowError):
        return
    loader = importlib.machinery.SourceFileLoader
    compile_source = loader.get_code

    def get_code(self: importlib.machinery.SourceFileLoader, name: str) -> object:
        digest, offset, size = index.get(self.path, (None, 0, 0))
        if digest is None or digest != importlib.util.source_hash(self.get_data(self.path)):
            return compile_source(self, name)
        with open(path, "rb") as file:
            file.seek(start + offset)
            return marshal.loads(file.read(size))

    loader.get_code = get_code


def exit_code(value: object) -> int:
    if value is None:
        return 0
    if isinstance(value, int):
        # force a plain int: an IntFlag could be formatted as its name
        return int.__and__(value, 0xFF)
    print(value, file=sys.stderr)
    return 1


def close_files(app_dir: str) -> None:
    # Buffered writes are flushed when the app's modules are released. That is slow, so it is skipped
    # if only stdio and this listing are open.
    if len(os.listdir("/proc/self/fd")) <= 4:
        return
    for names in [vars(module) for module in list(sys.modules.values()) if type(module) is types.ModuleType]:
        if str(names.get("__file__")).startswith(f"{app_dir}/"):
            # newest first, because finalizers may need older names
            names.update(dict.fromkeys(name for name in reversed(names) if name != "__builtins__"))
    # in a reference cycle, a file may be closed before its buffer
    for file in gc.get_objects():
        if type(file) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with contextlib.suppress(ValueError):
                file.flush()
    gc.collect()


def finish(code: int, app_dir: str) -> int:
    try:
        atexit._run_exitfuncs()
    except BaseException:
        traceback.print_exc()
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except BaseException:
            code = code or 120
    try:
        close_files(app_dir)
    except BaseException:
        traceback.print_exc()
    return code


def run(app_dir: str, packages_dir: str, bytecode: str, entry: str, environment: str) -> str:
    """Returns the exit code, a space, and 1 if memory ran out or else 0."""
    os.environ.clear()
    os.environ.update(json.loads(environment))
    random.seed(os.environ.get("CHUNK_SEED"))
    script = os.path.join(app_dir, entry)
    os.chdir(app_dir)
    sys.argv = [entry]
    sys.orig_argv = ["python", entry]
    sys.path[:] = [os.path.dirname(script), os.path.join(app_dir, packages_dir)] + [
        p for p in sys.path if p.startswith("/lib/")
    ]
    use_bytecode(os.path.join(app_dir, packages_dir, bytecode))
    Hidden.packages_dir = os.path.join(app_dir, packages_dir, "")
    if os.path.isdir(os.path.join(Hidden.packages_dir, "matplotlib")):
        # Pyodide's build would draw on a web page
        os.environ.setdefault("MPLBACKEND", "Agg")
    sys.stdout.reconfigure(encoding="utf-8", line_buffering=True)
    sys.stderr.reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)
    main = types.ModuleType("__main__")
    main.__file__ = script
    main.__builtins__ = builtins
    sys.modules["__main__"] = main
    code, memory = 0, 0
    try:
        with open(script, "rb") as file:
            text = file.read()
        exec(compile(text, script, "exec", dont_inherit=True), main.__dict__)
    except SystemExit as stop:
        code = exit_code(stop.code)
    except BaseException as error:
        memory = int(isinstance(error, MemoryError))
        code = 1
        if isinstance(error, ModuleNotFoundError):
            error.msg = f"{error.msg}. {PACKAGES_HINT}"
        shown = error.__traceback__.tb_next if error.__traceback__ else None
        try:
            sys.excepthook(type(error), error.with_traceback(shown), shown)
        except BaseException:
            traceback.print_exc()
    return f"{finish(code, app_dir)} {memory}"


def prepare() -> object:
    hide_javascript()
    restore_asyncio()
    sys.excepthook = sys.__excepthook__
    sys.dont_write_bytecode = True
    os.system = posix.system = system
    return run


cache_library_code()
