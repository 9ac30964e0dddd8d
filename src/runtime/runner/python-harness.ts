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

/** Runs in a new interpreter, before the harness. */
export const PREPARE = `import ${PRELOADED.join(', ')}`

/** An app's directory of vendored packages. */
export const PYTHON_PACKAGES_DIR = 'python-packages'

/** In that directory, the compiled modules. */
export const BYTECODE_FILE = 'bytecode.bin'
