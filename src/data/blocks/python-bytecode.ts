import { createWriteStream } from 'node:fs'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { listDirectoryFiles } from '../../fs/list-files.ts'
import { moveFile } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { LIMITS } from '../../model/limits.ts'
import { BYTECODE_FILE, PYTHON_PACKAGES_DIR } from '../../runtime/runner/python-harness.ts'
import { inMemory } from '../../runtime/self-test.ts'
import { cacheDirectory } from '../../util/paths.ts'

/** Every task holds the bytecode in memory. Modules beyond this are compiled on import. */
const MAX_BYTES = 32 * 1024 ** 2
/** Test suites are large, and rarely imported. */
const NOT_COMPILED: ReadonlySet<string> = new Set(['tests', '__pycache__'])

/**
 * Writes the length of an index, the index, and the code objects; `use_bytecode` in harness.py reads them. The hash of
 * a source includes Python's magic number, so neither an edited file nor another interpreter gets stale code.
 */
const COMPILER = `
import importlib.util, marshal, os, pathlib, warnings
warnings.simplefilter("ignore")
index, codes = {}, bytearray()
for path in sorted(pathlib.Path("${PYTHON_PACKAGES_DIR}").absolute().rglob("*.py")):
    source = path.read_bytes()
    try:
        code = marshal.dumps(compile(source, str(path), "exec", dont_inherit=True))
    except (SyntaxError, ValueError, RecursionError):
        continue
    if len(codes) + len(code) > ${MAX_BYTES}:
        break
    index[str(path)] = (importlib.util.source_hash(source), len(codes), len(code))
    codes += code
head = marshal.dumps(index)
pathlib.Path(os.environ["TASK_RESULTS_DIR"], "bytecode").write_bytes(len(head).to_bytes(4) + head + codes)
`

/**
 * Compiles vendored packages once, in the interpreter that tasks use, which would otherwise do so for every chunk. One
 * file instead of `__pycache__`, because each file of an app costs each task some time.
 * @returns why that failed; the packages work without it
 */
export async function compilePackages(packagesDir: string): Promise<string | undefined> {
  const sources = (await listDirectoryFiles(packagesDir, { ignored: NOT_COMPILED, maxFiles: LIMITS.appFiles }))
    .filter(({ path }) => path.endsWith('.py'))
    .map(({ path, size, hostPath }) => ({ path: `${PYTHON_PACKAGES_DIR}/${path}`, size, content: { hostPath } }))
  if (sources.length === 0) return undefined
  const part = join(packagesDir, `${BYTECODE_FILE}.part`)
  // every command that reads an app would load the sandbox otherwise
  const { createPythonWasmExecutor } = await import('../../runtime/python/python-executor.ts')
  const executor = await createPythonWasmExecutor({ cacheDir: cacheDirectory(), slots: 1, ready: 0 })
  try {
    const outcome = await executor.run(
      {
        id: 'compile',
        kind: 'app',
        platform: 'python-wasm',
        entrypoint: 'compile.py',
        bundle: [inMemory('compile.py', Buffer.from(COMPILER)), ...sources],
        bundleKey: 'compile',
        input: { directory: 'TASK_DIR', files: [] },
        output: 'TASK_RESULTS_DIR',
        env: {},
        limits: { wallMs: 600_000, memoryMiB: 1024, outputBytes: 2 * MAX_BYTES, outputFiles: 1, logBytes: 4096 }
      },
      {
        signal: new AbortController().signal,
        collect: async ({ data }) => await pipeline(data, createWriteStream(part))
      }
    )
    if (!outcome.ok) return outcome.message
    await moveFile(part, join(packagesDir, BYTECODE_FILE))
    return undefined
  } finally {
    await executor.close()
    await removeFile(part)
  }
}
