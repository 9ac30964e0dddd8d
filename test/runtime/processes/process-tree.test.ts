import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { LogCapture } from '../../../src/runtime/log-capture.ts'
import { DeletedFiles, ProcessTree } from '../../../src/runtime/programs/process-tree.ts'
import { runProgram } from '../../../src/runtime/programs/program-run.ts'
import { LaunchShells } from '../../../src/runtime/programs/launch-shells.ts'

/** A thread holds 100 MB and spawns a process, then the main thread exits. */
const HIDDEN = `
import ctypes, subprocess, threading
def hide():
    memory = b'1' * 100_000_000
    child = subprocess.Popen(['cat'], stdin=subprocess.PIPE)
    print('started', flush=True)
    child.wait()
threading.Thread(target=hide).start()
ctypes.CDLL(None).pthread_exit(None)
`

test.runIf(process.platform === 'linux')('an app hides neither memory nor processes in its threads', async () => {
  const app = spawn('/usr/bin/env', ['python3', '-c', HIDDEN], { stdio: ['ignore', 'pipe', 'ignore'] })
  try {
    await once(app.stdout, 'data')
    await vi.waitFor(async () => {
      const { processes, peakBytes } = await new ProcessTree(app.pid ?? 0).measure()
      expect(processes).toBe(2)
      expect(peakBytes).toBeGreaterThan(100_000_000)
    })
  } finally {
    // This also closes the pipe of its child.
    app.kill('SIGKILL')
    await once(app, 'exit')
  }
})

const THREADS = `
import threading
for _ in range(100): threading.Thread(target=threading.Event().wait).start()`

test.runIf(process.platform === 'linux')('limits the threads of an app without a cgroup', async () => {
  const command = { file: '/usr/bin/env', args: ['python3', '-c', THREADS], env: {}, inNamespaces: false }
  const { stopped } = await runProgram(() => Promise.resolve(command), {
    limits: { wallMs: 20_000, memoryMiB: 1024, outputBytes: 2 ** 30, outputFiles: 1, logBytes: 1000 },
    processes: 8,
    areas: [{ path: tmpdir(), endsWithTask: false, fullness: () => Promise.resolve(undefined) }],
    logs: new LogCapture(1000, undefined),
    signal: new AbortController().signal,
    gate: undefined,
    groups: undefined,
    cores: () => 1,
    shells: new LaunchShells(tmpdir()),
    owner: '',
    niceness: 0
  })
  expect(stopped?.message).toMatch(/more than 32 threads/)
})

/** Only root can inspect the open files of a non-dumpable process. */
const CLOSED = `
import ctypes, time
ctypes.CDLL(None).prctl(4, 0, 0, 0, 0)
print('started', flush=True)
time.sleep(60)`

// This affects only unprivileged users, and switching to one requires root.
test.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  'treats an app that hides its open files as over the limit',
  async () => {
    const user = ['--reuid', '65534', '--regid', '65534', '--clear-groups']
    const app = spawn('setpriv', [...user, '/usr/bin/python3', '-c', CLOSED], { stdio: ['ignore', 'pipe', 'ignore'] })
    try {
      await once(app.stdout, 'data')
      process.seteuid?.(65534)
      expect(await new ProcessTree(app.pid ?? 0).deletedBytes(statSync(tmpdir()).dev)).toBe(Infinity)
    } finally {
      process.seteuid?.(0)
      app.kill('SIGKILL')
      await once(app, 'exit')
    }
  }
)

const DELETES = 'exec 3> own; head -c 2000000 /dev/zero >&3; rm own other; exec cat'

test.runIf(process.platform === 'linux')('counts deleted files even if other space was freed', async () => {
  const cwd = await mkdtemp(join(tmpdir(), 'deleted-'))
  onTestFinished(async () => await rm(cwd, { recursive: true }))
  await writeFile(join(cwd, 'other'), Buffer.alloc(30_000_000), { flush: true })
  const deleted = new DeletedFiles(cwd, 1_000_000)
  expect(await deleted.exceedQuota(() => Promise.resolve(0))).toBe(false)
  const app = spawn('/bin/sh', ['-c', DELETES], { cwd })
  onTestFinished(() => void app.kill('SIGKILL'))
  const root = (): Promise<number> => Promise.resolve(app.pid ?? 0)
  await vi.waitFor(async () => expect(await deleted.exceedQuota(root)).toBe(true))
})

test('backs off after a slow scan of open files', async () => {
  vi.useFakeTimers({ toFake: ['performance'] })
  onTestFinished(() => void vi.useRealTimers())
  const deleted = new DeletedFiles(tmpdir(), Infinity)
  const slowScan = vi.fn(() => {
    vi.advanceTimersByTime(1000)
    return Promise.resolve(0)
  })
  for (let second = 0; second < 30; second++) {
    vi.advanceTimersByTime(1000)
    await deleted.exceedQuota(slowScan)
  }
  expect(slowScan).toHaveBeenCalledTimes(2)
})
