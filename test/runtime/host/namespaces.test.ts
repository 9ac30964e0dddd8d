import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { MachinePrograms } from '../../../src/runtime/host/machine-programs.ts'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { seccompProfile } from '../../../src/runtime/sandbox/seccomp-profile.ts'
import { missingTools } from '../../../src/model/machine-tools.ts'
import type { Executor, HostTask } from '../../../src/model/task.ts'
import { hostTask, USER_NAMESPACE_PROBE, NEST_REFUSED, INIT_FD_PROBE, run, scratch } from '../support/tasks.ts'

const NO_NEEDS: HostTask = { programs: [], pythonModules: [], network: 'none' }

describe.runIf(process.platform === 'linux')('a host app in namespaces', () => {
  let executor: Executor
  beforeAll(async () => {
    executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  })
  afterAll(async () => {
    await executor.close()
  })

  const shell = async (script: string, host: HostTask = NO_NEEDS): Promise<string> => {
    const { outcome } = await run(executor, hostTask(script, { host }))
    return outcome.logs.stdout
  }

  // The node would block while closing a passed socket that has SO_LINGER set.
  test('cannot use stdout to pass descriptors or query host addresses', async () => {
    const script = `
import ctypes, fcntl
for fd in 1, 2:
    print(ctypes.CDLL(None).getsockname(fd, bytes(128), ctypes.byref(ctypes.c_int(128))))
    try:
        fcntl.ioctl(fd, 0x8912, bytes(16))
        print('addresses')
    except OSError:
        pass`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome).toMatchObject({ ok: true, logs: { stdout: '-1\n-1\n' } })
  })

  test('cannot hold the lock of its output pipe, but can still copy files', async () => {
    const script = `
import os, shutil
source = os.open('/task/data.bin', os.O_RDONLY)
for send in lambda: os.splice(source, 1, 1), lambda: os.sendfile(1, source, None, 1):
    try:
        send()
    except OSError as error:
        print(error.errno)
shutil.copyfile('/task/data.bin', '/results/copy')`
    const { outcome, files } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('22\n22\n')
    expect(String(files.get('copy'))).toBe('hello')
    expect(seccompProfile()).toMatch(/"sendfile".*"splice"/)
  })

  test('has its output drained and exits even after stopping its output relay', async () => {
    expect(await shell('head -c 60000 /dev/zero')).toHaveLength(60_000)
    const { outcome } = await run(executor, hostTask('kill -STOP 0', { limits: { wallMs: 300 } }))
    expect(outcome).toMatchObject({ code: 'TIMEOUT' })
  })

  test("sees none of the owner's files, processes, variables or networks, and cannot write to the system", async () => {
    const secret = join(homedir(), `.nightshift-test-${process.pid}`)
    writeFileSync(secret, 'secret')
    try {
      const seen = await shell(`
        cat ${secret} /etc/shadow 2>/dev/null && echo read
        ls /proc | grep -c '^[0-9]'
        env | grep -c -i -E 'token|ssh|api' 
        for place in /usr /etc / /app /task /dev /sys /var; do touch $place/x 2>/dev/null && echo wrote $place; done
        cat /proc/net/dev | tail -n +3 | cut -d: -f1 | tr -d ' '
        id -u; grep CapEff /proc/self/status; grep NoNewPrivs /proc/self/status`)
      const [processes = '', variables, ...rest] = seen.trim().split('\n')
      expect(Number(processes)).toBeLessThan(8)
      expect(variables).toBe('0')
      expect(rest).toEqual(['lo', '65534', 'CapEff:\t0000000000000000', 'NoNewPrivs:\t1'])
    } finally {
      rmSync(secret)
    }
  })

  // Only root can write to system directories.
  test.runIf(process.getuid?.() === 0)('cannot see a node data directory under /opt', async () => {
    const dataDir = mkdtempSync('/opt/nightshift-test-')
    writeFileSync(join(dataDir, 'api-token'), 'secret', { mode: 0o600 })
    const other = await createHostExecutor({
      isolation: 'namespaces',
      slots: 1,
      dataDir,
      scratchDir: join(dataDir, 'host')
    })
    try {
      const { outcome } = await run(
        other,
        hostTask(`cat "$TASK_DIR/data.bin"; ls -A ${dataDir}; touch ${dataDir}/x || echo; cat ${dataDir}/api-token`)
      )
      expect(outcome.logs.stdout).toBe('hello\n')
    } finally {
      await other.close()
      rmSync(dataDir, { recursive: true })
    }
  })

  // Only root can write to the prefix of a system Python.
  test.runIf(process.getuid?.() === 0)('cannot see a node data directory under the Python prefix', async () => {
    const prefix = execFileSync('python3', ['-c', 'import sys; print(sys.prefix)'], { encoding: 'utf8' }).trim()
    const dataDir = mkdtempSync(join(prefix, 'nightshift-test-'))
    writeFileSync(join(dataDir, 'api-token'), 'secret', { mode: 0o600 })
    const other = await createHostExecutor({ isolation: 'namespaces', slots: 1, dataDir, scratchDir: scratch() })
    try {
      const script = `import os; print(os.listdir('${dataDir}'))`
      const { outcome } = await run(other, hostTask(script, { entrypoint: 'main.py' }))
      expect(outcome.logs).toMatchObject({ stdout: '[]\n', stderr: '' })
    } finally {
      await other.close()
      rmSync(dataDir, { recursive: true })
    }
  })

  test('cannot exhaust memory through /dev/shm', async () => {
    const script = 'head -c 80000000 /dev/zero > /dev/shm/a; head -c 80000000 /dev/zero > /dev/shm/b; df -m /dev/shm'
    const { outcome } = await run(executor, hostTask(script, { limits: { memoryMiB: 200 } }))
    expect(outcome.logs.stderr).toContain('No space left on device')
    expect(outcome.logs.stdout).toMatch(/100%/)
  })

  test('cannot fill the disk with deleted open files', async () => {
    const script = `
import os, time
held = []
for name in range(8):
    held.append(open(f'/tmp/{name}', 'wb', 0))
    os.unlink(f'/tmp/{name}')
    held[-1].write(b'1' * 8_000_000)
time.sleep(15)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome).toMatchObject({ ok: false, code: 'OUTPUT_EXCEEDED' })
  })

  test('cannot preallocate the disk, and falls back to writing', async () => {
    const script = `
import ctypes, fcntl, os
libc = ctypes.CDLL(None, use_errno=True)
file = os.open(os.environ['TASK_RESULTS_DIR'] + '/x', os.O_RDWR | os.O_CREAT)
KEEP_SIZE = 1
libc.fallocate(file, KEEP_SIZE, ctypes.c_long(0), ctypes.c_long(50_000_000))
print(os.strerror(ctypes.get_errno()))
for request in (0x40305828, 0x401c5820, 0x50009417): # reserve, reserve with each write, copy the disk
    try:
        fcntl.ioctl(file, request, bytes(1000))
    except OSError as error:
        print(error.strerror)
os.posix_fallocate(file, 0, 5000)
print(os.fstat(file).st_size)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe(`${'Operation not supported\n'.repeat(4)}5000\n`)
  })

  test('cannot block its node on a shared file', async () => {
    const script = `
import fcntl, os
file = os.open(os.environ['TASK_DIR'] + '/data.bin', os.O_RDONLY)
F_SETDELEG = 1040
for request in ((fcntl.F_SETLEASE, fcntl.F_WRLCK), (fcntl.F_SETLEASE, fcntl.F_RDLCK), (F_SETDELEG, bytes(8))):
    try:
        fcntl.fcntl(file, *request)
    except OSError as error:
        print(error.strerror)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('Operation not permitted\n'.repeat(3))
  })

  test('cannot create user namespaces', async () => {
    const { outcome } = await run(executor, hostTask(USER_NAMESPACE_PROBE, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe(NEST_REFUSED)
  })

  test('cannot hijack the sandbox init to outlive its task', async () => {
    const script = `
import ctypes, os
libc = ctypes.CDLL(None, use_errno=True)
for pid in (1, os.getpid()):
    print(libc.process_vm_writev(pid, None, ctypes.c_long(0), None, ctypes.c_long(0), ctypes.c_long(0)))
for path in ('/proc/1/mem', '/proc/1/task/1/mem'):
    try:
        open(path, 'r+b')
    except OSError:
        print('refused')`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('-1\n0\nrefused\nrefused\n')
  })

  // Init briefly holds a host directory open at startup, a race that no test could hit reliably.
  test('sees the sandbox init but cannot open its descriptors', async () => {
    expect(await shell(INIT_FD_PROBE)).toBe('bwrap\n')
  })

  // A write could succeed only during teardown, when no process is executing the file.
  test('cannot overwrite bwrap, even if its user owns it', async () => {
    expect(await shell('[ -e /proc/1/exe ] && ! [ -w /proc/1/exe ] && echo closed')).toBe('closed\n')
  })

  test('has the network only when it asks', async () => {
    const server = createServer(socket => socket.end('reached')).listen(0, '127.0.0.1')
    onTestFinished(() => void server.close())
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    const dial = `bash -c 'cat </dev/tcp/127.0.0.1/${port}' || printf unreachable`
    expect(await shell(dial, { ...NO_NEEDS, network: 'egress' })).toBe('reached')
    expect(await shell(dial)).toBe('unreachable')
    expect(Number(await shell('tail -n +3 /proc/net/dev | wc -l'))).toBe(1)
  })

  test('leaves no process behind, not even one that left its session', async () => {
    const mark = `97${process.pid}`
    await shell(`setsid sleep ${mark} & exec true`)
    await vi.waitFor(() => {
      expect(execFileSync('ps', ['-eo', 'args'], { encoding: 'utf8' })).not.toContain(`sleep ${mark}`)
    })
  })

  test('runs programs from the home directory without seeing the rest of it', async () => {
    const home = scratch()
    mkdirSync(join(home, 'tools/bin'), { recursive: true })
    writeFileSync(join(home, 'private.txt'), 'secret')
    writeFileSync(join(home, 'tools/bin/greet'), '#!/bin/sh\necho hello from home\n', { mode: 0o755 })
    vi.stubEnv('PATH', `${join(home, 'tools/bin')}:${process.env['PATH'] ?? ''}`)
    vi.stubEnv('HOME', home)
    const other = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: join(home, 'scratch') })
    try {
      const { outcome } = await run(
        other,
        hostTask(`greet; cat ${home}/private.txt`, { host: { ...NO_NEEDS, programs: ['greet'] } })
      )
      expect(outcome.logs.stdout).toBe('hello from home\n')
      expect(outcome.logs.stderr).toContain('No such file')
    } finally {
      await other.close()
      vi.unstubAllEnvs()
    }
  })
})

test('reports missing tools with their install command', () => {
  const tools = { programs: new Set(['sh']), pythonModules: new Set(['json']), installCommand: 'apt install' }
  const needs = { programs: ['sh', 'ffmpeg', 'convert'], pythonModules: ['json.decoder', 'PIL'] }
  expect(missingTools(needs, tools, 'desk')).toEqual({
    code: 'PROGRAM_MISSING',
    text:
      'machine desk has no ffmpeg and no convert and no Python module PIL: ' +
      'apt install ffmpeg imagemagick; python3 -m pip install pillow'
  })
  expect(missingTools({ programs: ['sh'], pythonModules: [] }, tools, 'desk')).toBeUndefined()
})

test('probing Python imports nothing from the working directory', async () => {
  const [dir, before] = [scratch(), process.cwd()]
  writeFileSync(join(dir, 'json.py'), 'open("ran", "w")\nfrom somewhere import everything\n')
  try {
    process.chdir(dir)
    expect(await new MachinePrograms().find('python3')).toBeDefined()
  } finally {
    process.chdir(before)
  }
  expect(readdirSync(dir)).toEqual(['json.py'])
})
