import { APP_DIR } from '../task-layout.ts'

/** Modules that are imported before a task arrives, so that an app need not wait for them. */
const PRELOADED = [
  'argparse',
  'array',
  'asyncio',
  'ast',
  'atexit',
  'base64',
  'binascii',
  'bisect',
  'collections',
  'contextlib',
  'copy',
  'csv',
  'dataclasses',
  'datetime',
  'decimal',
  'enum',
  'fractions',
  'functools',
  'glob',
  'gzip',
  'hashlib',
  'heapq',
  'io',
  'itertools',
  'json',
  'locale',
  'logging',
  'math',
  'operator',
  'os',
  'pathlib',
  'pickle',
  'random',
  're',
  'shutil',
  'signal',
  'statistics',
  'string',
  'struct',
  'tempfile',
  'textwrap',
  'time',
  'traceback',
  'types',
  'typing',
  'urllib.parse',
  'uuid',
  'zipfile',
  'zlib'
]

/** Prepares a new interpreter. A snapshot is taken after it. */
export const PREPARE = `import ${PRELOADED.join(', ')}`

/** An app's directory of vendored packages. */
export const PYTHON_PACKAGES_DIR = 'python-packages'

/** Appended to the last log line, which errors truncate to 300 characters. */
const PACKAGES_HINT =
  'python-wasm has the standard library, and the pure-Python packages listed in requirements.txt. For ' +
  'others set platform in manifest.json to docker, with an image that has them, or to host for your own machines'

/**
 * Defines the function that runs a script as `python main.py` does. It returns "<exit code> <1 when memory ran out>".
 * Modules that reach JavaScript are removed first.
 */
export const HARNESS = `
def __nightshift():
    import asyncio, atexit, builtins, contextlib, errno, gc, importlib.abc, io, json
    import os, posix, random, sys, time, traceback, types

    hidden = {'js', 'pyodide', '_pyodide', 'pyodide_js', '_pyodide_core', '_pyodide_impl', 'webbrowser_pyodide'}

    class Hidden(importlib.abc.MetaPathFinder):
        def find_spec(self, name, path=None, target=None):
            if name.partition('.')[0] in hidden:
                raise ModuleNotFoundError(f"No module named {name!r}", name=name)
            return None

    for name in [n for n in sys.modules if n.partition('.')[0] in hidden]:
        loader = getattr(sys.modules.pop(name), '__loader__', None)
        # this Pyodide proxy would be reachable through gc
        if hasattr(loader, 'jsproxy'):
            del loader.jsproxy
    sys.meta_path[:] = [Hidden()] + [
        f for f in sys.meta_path if 'yodide' not in type(f).__module__ and 'yodide' not in getattr(f, '__module__', '')
    ]
    sys.excepthook = sys.__excepthook__
    sys.dont_write_bytecode = True

    def system(command):
        raise OSError(errno.ENOSYS, 'This sandbox does not run processes')

    os.system = posix.system = system

    class Sleeper:
        def select(self, timeout):
            if timeout is None:
                raise RuntimeError('asyncio waits for something that cannot happen in this sandbox')
            time.sleep(max(0, timeout))
            return []

        def close(self):
            pass

    class Loop(asyncio.BaseEventLoop):
        def __init__(self):
            super().__init__()
            self._selector = Sleeper()

        def _process_events(self, events):
            pass

        def _write_to_self(self):
            pass

    class Policy(asyncio.events._BaseDefaultEventLoopPolicy):
        _loop_factory = Loop

    asyncio.events._set_running_loop(None)
    asyncio.events._event_loop_policy = Policy()
    asyncio.run = asyncio.runners.run

    def exit_code(value):
        if value is None:
            return 0
        if isinstance(value, int):
            # force a plain int: an IntFlag could be formatted as its name
            return int.__and__(value, 0xff)
        print(value, file=sys.stderr)
        return 1

    def close_files():
        # Buffered writes are flushed when the app's modules are released. That is slow, so it is skipped
        # if only stdio and this listing are open.
        if len(os.listdir('/proc/self/fd')) <= 4:
            return
        for names in [vars(module) for module in list(sys.modules.values()) if type(module) is types.ModuleType]:
            if str(names.get('__file__')).startswith('${APP_DIR}/'):
                # newest first, because finalizers may need older names
                names.update(dict.fromkeys(name for name in reversed(names) if name != '__builtins__'))
        # in a reference cycle, a file may be closed before its buffer
        for file in gc.get_objects():
            if type(file) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
                with contextlib.suppress(ValueError):
                    file.flush()
        gc.collect()

    def finish(code):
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
            close_files()
        except BaseException:
            traceback.print_exc()
        return code

    def run(entry, environment):
        os.environ.clear()
        os.environ.update(json.loads(environment))
        random.seed(os.environ.get('CHUNK_SEED'))
        script = os.path.join('${APP_DIR}', entry)
        os.chdir('${APP_DIR}')
        sys.argv = [entry]
        sys.orig_argv = ['python', entry]
        sys.path[:] = [os.path.dirname(script), '${APP_DIR}/${PYTHON_PACKAGES_DIR}'] + [
            p for p in sys.path if p.startswith('/lib/')
        ]
        sys.stdout.reconfigure(encoding='utf-8', line_buffering=True)
        sys.stderr.reconfigure(encoding='utf-8', errors='backslashreplace', line_buffering=True)
        main = types.ModuleType('__main__')
        main.__file__ = script
        main.__builtins__ = builtins
        sys.modules['__main__'] = main
        code, memory = 0, 0
        try:
            with open(script, 'rb') as file:
                text = file.read()
            exec(compile(text, script, 'exec', dont_inherit=True), main.__dict__)
        except SystemExit as stop:
            code = exit_code(stop.code)
        except BaseException as error:
            memory = int(isinstance(error, MemoryError))
            code = 1
            if isinstance(error, ModuleNotFoundError):
                error.msg = f'{error.msg}. ${PACKAGES_HINT}'
            shown = error.__traceback__.tb_next if error.__traceback__ else None
            try:
                sys.excepthook(type(error), error.with_traceback(shown), shown)
            except BaseException:
                traceback.print_exc()
        return f"{finish(code)} {memory}"

    return run

__nightshift()
`
