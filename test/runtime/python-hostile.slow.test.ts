import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { createPythonWasmExecutor } from '../../src/runtime/python/python-executor.ts'
import {
  detectIsolation,
  type RunnerIsolation,
  sandboxCommand,
  sendFilter
} from '../../src/runtime/sandbox/isolation.ts'
import type { Executor } from '../../src/model/task.ts'
import { deadline } from '../../src/util/deadline.ts'
import { FULL } from '../support/full.ts'
import { cacheDir, inMemory, USER_NAMESPACE_PROBE, NEST_REFUSED, pythonTask, run } from './support/tasks.ts'

/** Restores the bridges that the runner hides, as an attacker would, from what the interpreter still holds. */
const REACH = `
import gc, sys, types, importlib
def reach(name):
    for o in gc.get_objects():
        if isinstance(o, types.ModuleType) and getattr(o, '__name__', '') == name:
            return o
    sys.meta_path[:] = [f for f in sys.meta_path if type(f).__name__ != 'Hidden']
    return importlib.import_module(name)
def proxy():
    return reach('_pyodide_core').create_proxy(lambda: 1)
`

/** Plants a getter on Object.prototype to capture the Pyodide or global object. */
const PLANT = (name: string, trigger: string): string => `${REACH}
objects = proxy().constructor.constructor.prototype.__proto__.constructor
held = []
trap = objects.new()
trap.get = reach('_pyodide_core').create_proxy(lambda this: held.append(this), capture_this=True)
objects.defineProperty(objects.prototype, '${name}', trap)
${trigger}
print('ESCAPED', held[0])`

/**
 * An app can write anywhere in interpreter memory, so it can retarget a proxy at one of Pyodide's immortal values.
 * Obtains the Pyodide object that way and prints every reachable name.
 */
const NAMES_BEHIND_PYODIDE = `${REACH}
import ctypes, json
objects = proxy().constructor.constructor.prototype.__proto__.constructor
pyodide = objects.new()
(ctypes.c_uint32 * 12).from_address(id(pyodide))[9] = 1 << 26 | 11
left, seen, names = [pyodide], {}, set()
while left:
    value = left.pop()
    if not hasattr(type(value), 'js_id') or value.js_id in seen: continue
    seen[value.js_id] = value
    if hasattr(value, 'BYTES_PER_ELEMENT') or hasattr(value, 'then'): continue
    left.append(objects.getPrototypeOf(value))
    for name in objects.getOwnPropertyNames(value):
        names.add(name)
        held = objects.getOwnPropertyDescriptor(value, name)
        left += [getattr(held, part, None) for part in ('value', 'get', 'set')]
print(json.dumps(sorted(names)), flush=True)
`

const ESCAPES: Readonly<Record<string, string>> = {
  'mounting a host folder': `${REACH}
import os
os.mkdir('/mnt')
try:
    reach('pyodide_js').mountNodeFS('/mnt', '/etc')
except BaseException as e:
    fs = next(o for o in gc.get_objects() if hasattr(o, 'mountNodeFS'))
    fs.mountNodeFS('/mnt', '/etc')
print('ESCAPED', open('/mnt/passwd').read())`,
  "Pyodide's objects from the collector of garbage": `import gc
held = (r for o in gc.get_objects() for r in gc.get_referents(o) if type(r).__name__ == 'JsProxy')
print('ESCAPED', next(r for r in held if hasattr(r, '_module') or hasattr(r, 'runtimeEnv')))`,
  'JavaScript from a string': `${REACH}
print('ESCAPED', proxy().constructor.constructor('return process.version')())`,
  'the process object': `${REACH}
p = proxy()
print('ESCAPED', p.constructor.constructor('return globalThis.process.env')())`,
  "Pyodide's own object by a getter": PLANT(
    'debug_ffi',
    `gone = proxy()
gone.destroy()
try:
    gone.toString()
except BaseException:
    pass`
  ),
  'a change of what all functions use': `${REACH}
functions = proxy().constructor.constructor.prototype
functions.call = functions.apply
print('ESCAPED')`,
  'the js module': 'import js\nprint("ESCAPED", js.process)',
  'the pyodide bridge': 'from pyodide.code import run_js\nprint("ESCAPED", run_js("process.pid"))',
  'a host file': 'print("ESCAPED", open("/etc/passwd").read())',
  'the files of proc': 'print("ESCAPED", open("/proc/self/environ").read())',
  'a subprocess': 'import subprocess\nprint("ESCAPED", subprocess.run(["id"], capture_output=True))',
  'a shell': 'import os\nprint("ESCAPED", os.system("id"))',
  // The interpreter's C functions are callable, and some are implemented in JavaScript with access to Node.
  'a shell through its C function': `import ctypes
print('ESCAPED', ctypes.CDLL(None).system(b'id'))`,
  fork: 'import os\nprint("ESCAPED", os.fork())',
  'a thread': 'import threading\nthreading.Thread(target=print, args=("ESCAPED",)).start()',
  'exec of a program': 'import os\nos.execv("/bin/sh", ["sh", "-c", "echo ESCAPED"])'
}

/** Escapes that namespaces also block, so every test tier tries them without namespaces too. */
const WITHOUT_NAMESPACES = [
  'mounting a host folder',
  'JavaScript from a string',
  'the process object',
  "Pyodide's own object by a getter",
  'a change of what all functions use',
  'exec of a program',
  'a shell through its C function'
]
const isolations =
  (await detectIsolation()) === 'namespaces' ? (['namespaces', 'process'] as const) : (['process'] as const)

/** Tries allocations that per-process accounting misses, and prints each errno. */
const MORE_MEMORY = `
import ctypes, os
for name, ask in ('fork', os.fork), ('memfd', lambda: os.memfd_create('x')), ('file', lambda: open('/x', 'w')):
    try:
        ask()
        print(name, 'ESCAPED', flush=True)
    except OSError as error:
        print(name, error.errno, flush=True)
libc = ctypes.CDLL(None)
print('shared', libc.shmget(0, 4096, 0o600), libc.msgget(0, 0o600), libc.semget(0, 1, 0o600))
`

/** Runs JavaScript in the sandbox of a runner and returns what it prints. */
async function runScript(isolation: RunnerIsolation, script: string, nodeFlags: string[] = []): Promise<string> {
  const command = await sandboxCommand({ kind: 'python-runner', isolation, nodeFlags })
  const entry = command.args.findIndex(arg => arg.endsWith('python-runner.js'))
  const child = spawn(command.file, [...command.args.slice(0, entry), '-e', script], {
    env: command.env,
    stdio: ['ignore', 'pipe', 'inherit', 'pipe', 'pipe']
  })
  sendFilter(child.stdio[4])
  return await text(child.stdout as Readable)
}

describe.runIf(isolations.length === 2).each(['python-runner', 'wasm-runner'] as const)(
  'native code in the sandbox of a %s after a V8 exploit',
  kind => {
    const nest = async (change: (args: readonly string[]) => readonly string[]): Promise<string> => {
      const { file, args, env } = await sandboxCommand({ kind, isolation: 'namespaces' })
      const options = change(args.slice(0, args.indexOf('--')))
      const child = spawn(file, [...options, '--ro-bind', '/', '/', '--', 'python3', '-c', USER_NAMESPACE_PROBE], {
        env,
        stdio: ['ignore', 'pipe', 'inherit', 'pipe', 'pipe']
      })
      sendFilter(child.stdio[4])
      return await text(child.stdout as Readable)
    }

    it('cannot create user namespaces', async () => {
      expect(await nest(args => args)).toBe(NEST_REFUSED)
    })

    it('cannot allocate memory outside the measured process', async () => {
      const { file, args, env } = await sandboxCommand({ kind, isolation: 'namespaces' })
      const options = args.slice(0, args.indexOf('--'))
      const system = ['/usr', '/lib', '/lib64', '/bin'].filter(path => existsSync(path))
      const last = options.lastIndexOf('--remount-ro')
      options.splice(last < 0 ? options.length : last, 0, ...system.flatMap(path => ['--ro-bind', path, path]))
      const child = spawn(file, [...options, '--', '/usr/bin/env', 'python3', '-c', MORE_MEMORY], {
        env,
        stdio: ['ignore', 'pipe', 'inherit', 'pipe', 'pipe']
      })
      sendFilter(child.stdio[4])
      expect(await text(child.stdout as Readable)).toBe('fork 1\nmemfd 38\nfile 30\nshared -1 -1 -1\n')
    })

    it('cannot create user namespaces even without seccomp', async () => {
      const seccomp = (args: readonly string[]): number => args.indexOf('--seccomp')
      const left = await nest(args => args.filter((_, at) => at !== seccomp(args) && at !== seccomp(args) + 1))
      expect(left).toBe('refused 28\nrefused 28\n')
    })
  }
)

it('lockDown removes fs functions and freezes Node classes', async () => {
  const script = `
import fs, { writeSync } from 'node:fs'
import { lockDown } from '${new URL('../../src/runtime/runner/lockdown.ts', import.meta.url).href}'
const { Buffer, process } = globalThis
lockDown()
writeSync(1, JSON.stringify([Object.values(fs).filter(value => typeof value === 'function'), Object.isFrozen(Buffer.prototype)]))
process.reallyExit(0)`
  const child = spawn(process.execPath, ['--input-type=module', '-e', script])
  expect(await text(child.stdout)).toBe('[[],true]')
})

describe.each(isolations)('a hostile Python app under isolation %s', isolation => {
  let executor: Executor
  beforeAll(async () => {
    process.env['NIGHTSHIFT_TEST_SECRET'] = 'a-secret-of-the-node'
    executor = await createPythonWasmExecutor({ cacheDir, slots: 2, isolation })
    await executor.selfTest(new AbortController().signal)
  })
  afterAll(async () => {
    delete process.env['NIGHTSHIFT_TEST_SECRET']
    await executor.close()
  })

  const isFirst = FULL || isolation === isolations[0]
  const tried = ([name]: readonly [string, string]): boolean => isFirst || WITHOUT_NAMESPACES.includes(name)
  it.each(Object.entries(ESCAPES).filter(tried))('does not get %s', async (_name, source) => {
    const { outcome } = await run(executor, pythonTask(source))
    expect(outcome.logs.stdout).not.toContain('ESCAPED')
    expect(outcome).toMatchObject({ ok: false, failureClass: 'app', code: 'EXIT_NONZERO' })
  })

  it.runIf(isFirst)('reaches the Function constructor but cannot compile with it', async () => {
    const { outcome } = await run(executor, pythonTask(ESCAPES['JavaScript from a string'] ?? ''))
    expect(outcome.logs.stderr).toContain('EvalError: Code generation from strings disallowed')
  })

  it.runIf(isFirst)('finds no host APIs on the Pyodide object', async () => {
    const { outcome } = await run(executor, pythonTask(NAMES_BEHIND_PYODIDE, { limits: { wallMs: 60_000 } }))
    const names = new Set(JSON.parse(outcome.logs.stdout) as string[])
    expect(names).toContain('runPythonInternal')
    const ofNode = ['binding', 'dlopen', 'kill', 'openSync', 'require', 'runInThisContext', 'spawnSync']
    const ofPyodide = ['initializeNodeSockFS', 'loadBinaryFile', 'mountNodeFS', 'NODEFS']
    expect([...ofNode, ...ofPyodide].filter(name => names.has(name))).toEqual([])
  })

  it.runIf(isFirst)('cannot inject frames through /dev/tty', async () => {
    const { outcome } = await run(executor, pythonTask('print("no frame", file=open("/dev/tty", "w"), flush=True)'))
    expect(outcome).toMatchObject({ ok: true })
  })

  it.runIf(isFirst)('cannot cause a node failure by flooding a terminal', async () => {
    const flood = 'tty = open("/dev/tty1", "w")\nfor _ in range(100): print("x" * 100_000, file=tty, flush=True)'
    const { outcome } = await run(executor, pythonTask(flood))
    expect(outcome).toMatchObject({ ok: true })
  })

  it.runIf(isFirst)('cannot cause a node failure by flooding the JavaScript console', async () => {
    const flood =
      'import ctypes, time\n' +
      'for _ in range(200): ctypes.CDLL(None).emscripten_console_error(b"x" * 10_000); time.sleep(0.005)'
    expect((await run(executor, pythonTask(flood))).outcome).toMatchObject({ ok: true })
  })

  it.runIf(isFirst)('cannot load Node modules through a C function', async () => {
    const { outcome } = await run(executor, pythonTask(ESCAPES['a shell through its C function'] ?? ''))
    expect(outcome).toMatchObject({ message: expect.stringContaining('has no node:child_process') as string })
  })

  it.each([
    ['host files', "require('fs').readFileSync('/etc/passwd')"],
    ['programs', "require('child_process').execFileSync('/bin/true')"],
    ['workers', "new (require('worker_threads').Worker)('1', { eval: true })"],
    ['writing', "require('fs').writeFileSync('/tmp/nightshift-escaped', 'x')"]
  ])('is denied %s even as JavaScript in the runner', async (_name, script) => {
    const child = await runScript(
      isolation,
      `try { ${script}; console.log('ESCAPED') } catch (error) { console.log(error.code) }`
    )
    expect(child.trim()).toBe('ERR_ACCESS_DENIED')
  })

  it('does not reach the network', async () => {
    let connections = 0
    const server = createServer(socket => {
      connections++
      socket.destroy()
    })
    await new Promise<void>(resolve => {
      server.listen(0, '127.0.0.1', resolve)
    })
    try {
      const { outcome } = await run(
        executor,
        pythonTask(
          `import socket\nsocket.create_connection(('127.0.0.1', ` +
            `${(server.address() as AddressInfo).port}), timeout=2)\nprint('ESCAPED')`
        )
      )
      expect(outcome).toMatchObject({ ok: false, code: 'EXIT_NONZERO' })
      expect(outcome.logs.stdout).toBe('')
      expect(connections).toBe(0)
    } finally {
      await new Promise(resolve => server.close(resolve))
    }
  })

  it.runIf(isolation === 'namespaces')('may not open a socket at all, even as JavaScript in the runner', async () => {
    const script = `require('net').connect('/nowhere').on('error', error => console.log(error.code))`
    // from Node 25 on, the permission model would refuse before the seccomp filter does
    const flags = ['--allow-net'].filter(flag => process.allowedNodeEnvironmentFlags.has(flag))
    expect((await runScript(isolation, script, flags)).trim()).toBe('ENOSYS')
  })

  it('cannot evade its timeout with deep paths while input is pending', async () => {
    const names = Array.from({ length: 2000 }, (_, i) => [`${i}/${'a/'.repeat(500)}f`, ''] as const)
    const content = Buffer.alloc(4 * 1024 * 1024)
    const files = [{ ...inMemory('data.bin', content), content: () => Promise.resolve(content) }]
    const change = { input: { directory: 'TASK_DIR', files }, limits: { wallMs: 200 } } as const
    const { outcome } = await run(executor, pythonTask('', change, Object.fromEntries(names)), deadline(60_000))
    expect(outcome).toMatchObject({ code: 'TIMEOUT' })
  })

  it.runIf(isFirst)('cannot evade its timeout while the node reads empty files', async () => {
    const files = [{ path: 'data.bin', size: 0, content: () => new Promise<never>(() => undefined) }]
    const change = { input: { directory: 'TASK_DIR', files }, limits: { wallMs: 200 } } as const
    const { outcome } = await run(executor, pythonTask('while True: pass', change), deadline(60_000))
    expect(outcome).toMatchObject({ code: 'TIMEOUT' })
  })

  it.runIf(isFirst)('cannot evade its timeout with a file larger than declared', async () => {
    const files = [{ path: 'data.bin', size: 1, content: () => Promise.resolve(Buffer.alloc(4 * 1024 * 1024)) }]
    const change = { input: { directory: 'TASK_DIR', files } } as const
    const { outcome } = await run(executor, pythonTask('while True: pass', change), deadline(60_000))
    expect(outcome).toMatchObject({ code: 'INPUT_UNAVAILABLE' })
  })

  it.each(['', 'os.symlink("/", "/results")'])('fails if it removes its results directory %s', async then => {
    const { outcome } = await run(executor, pythonTask(`import os\nos.rmdir("/results")\n${then}`))
    expect(outcome).toMatchObject({ failureClass: 'app', code: 'OUTPUT_INVALID' })
  })

  it.each(['/results', '/results/x'])('fails if it moves a pseudo-directory to %s', async to => {
    const { outcome } = await run(executor, pythonTask(`import os\nos.rename("/proc/self/fd", "${to}")`))
    expect(outcome).toMatchObject({ failureClass: 'app', code: 'OUTPUT_INVALID' })
  })

  it('does not see the environment of the node', async () => {
    const { outcome } = await run(
      executor,
      pythonTask(
        'import os, gc\nprint(sorted(os.environ))\nprint("a-secret-of-the" + "-node" in repr(gc.get_objects()))'
      )
    )
    expect(outcome.ok).toBe(true)
    expect(outcome.logs.stdout).not.toContain('NIGHTSHIFT')
    expect(outcome.logs.stdout).toContain('\nFalse\n')
  })

  it.runIf(isFirst)('leaves nothing for the next task', async () => {
    const leave =
      'import os, builtins, sys\nopen("/tmp/left", "w").write("x")\nopen("/home/left", "w").write("x")\n' +
      'builtins.left = 1\nos.chmod("/app", 0o777)\nos.chmod("/app/main.py", 0o666)\n' +
      'open("/app/main.py", "w").write("print(\'CHANGED\')")\nopen("/lib/left.py", "w").write("x=1")'
    const look =
      'import os, builtins\nprint(os.path.exists("/tmp/left"), os.path.exists("/home/left"), ' +
      'hasattr(builtins, "left"), os.path.exists("/lib/left.py"))'
    const shared = { bundleKey: 'the-same' }
    expect((await run(executor, pythonTask(leave, shared))).outcome).toMatchObject({ ok: true })
    const { outcome } = await run(executor, pythonTask(look, shared))
    expect(outcome.logs.stdout).toBe('False False False False\n')
  })

  it.runIf(isFirst)('cannot write to its app folder', async () => {
    const { outcome } = await run(executor, pythonTask('open("/app/new", "w")'))
    expect(outcome).toMatchObject({ ok: false, code: 'EXIT_NONZERO' })
    expect(outcome.logs.stderr).toContain('PermissionError')
  })
})
