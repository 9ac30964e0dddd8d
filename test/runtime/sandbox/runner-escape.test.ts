import { existsSync } from 'node:fs'
import { describe, expect, it, onTestFinished } from 'vitest'
import { detectIsolation, sandboxCommand } from '../../../src/runtime/sandbox/isolation.ts'
import { RunnerProcess } from '../../../src/runtime/sandbox/runner-process.ts'
import { TaskSession } from '../../../src/runtime/sandbox/task-session.ts'
import { pythonTask } from '../support/tasks.ts'

const PRELUDE = `
import ctypes, fcntl, mmap, os, select, signal, socket, sys, threading
libc = ctypes.CDLL(None)
room = ctypes.create_string_buffer(65536)
file = os.open('/runtime/node', os.O_RDONLY)
wait = threading.Event().wait
`

/** Runs the host's Python in place of Node to simulate native app code. */
async function startNative(script: string): Promise<RunnerProcess> {
  const command = await sandboxCommand({ kind: 'wasm-runner', isolation: 'namespaces' })
  const args = command.args.slice(0, command.args.indexOf('--'))
  const system = ['/usr', '/lib', '/lib64'].filter(path => existsSync(path))
  args.splice(args.indexOf('--remount-ro'), 0, ...system.flatMap(path => ['--ro-bind', path, path]))
  args.push('--', '/usr/bin/python3', '-c', PRELUDE + script)
  const runner = new RunnerProcess({ ...command, args }, { onFrame: () => undefined, onExit: () => undefined })
  onTestFinished(() => runner.kill())
  return runner
}

const ESCAPES = {
  'many watches on a file': '[select.epoll() for _ in range(64)]',
  'further watches by a second descriptor': 'max(libc.dup(0), libc.dup2(0, 9), libc.fcntl(0, 0, 9))',
  'a thread with descriptors of its own': 'libc.clone(libc.getpid, ctypes.byref(room, 65000), 0x10900, None)',
  'a timer that wakes watches': 'libc.timerfd_create(1, 0)',
  'a timer that ends its pause': 'libc.timer_create(1, None, room)',
  'a signal that ends its pause': 'max(libc.kill(1, signal.SIGCONT), libc.tgkill(1, 1, signal.SIGCONT))',
  'a life beyond that of its node': 'libc.prctl(1, 0, 0, 0, 0)',
  'shared memory, which stays when it is out of sight': 'mmap.mmap(-1, 4096)',
  'huge pages, of which only the part counts that it keeps':
    'max(libc.madvise(None, 0, 14), libc.madvise(None, 0, 25))',
  'memory in sockets': 'socket.socketpair()',
  'memory in locks': 'fcntl.lockf(file, fcntl.LOCK_SH, 1)',
  "the user's watches for files": 'libc.inotify_init1(0)',
  "the machine's addresses, by the socket to its node": 'libc.ioctl(0, 0x8912, room)'
}

describe.runIf((await detectIsolation()) === 'namespaces')('native code in a runner after a V8 exploit', () => {
  it.each(Object.entries(ESCAPES))('does not get %s', async (_, way) => {
    const runner = await startNative(`
try: answer = ${way}
except OSError: answer = -1
sys.exit('refused' if answer == -1 else 'ESCAPED')`)
    expect((await runner.exited).stderr).toBe('refused\n')
  })

  it.each([
    ['makes many threads', 'for _ in range(70): threading.Thread(target=wait).start()'],
    [
      'hides its memory by ending its first thread',
      "threading.Thread(target=wait).start(); libc.syscall({'x86_64': 60, 'aarch64': 93}[os.uname().machine], 0)"
    ]
  ])('is killed when it %s', async (_, script) => {
    const runner = await startNative(script)
    const io = { signal: new AbortController().signal, collect: () => Promise.resolve() }
    const session = new TaskSession(pythonTask('', { limits: { wallMs: 10_000 } }), io, runner, 0)
    runner.events.onExit = exit => session.onExit(exit)
    session.start()
    expect(await session.outcome).toMatchObject({ code: 'SANDBOX_CRASHED' })
    expect(await runner.exited).toMatchObject({ code: 137, stderr: '' })
  })
})
