import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { seccompProfile } from '../../../src/runtime/sandbox/seccomp-profile.ts'
import type { Executor } from '../../../src/model/task.ts'
import { hostTask, run } from '../support/tasks.ts'

describe.runIf(process.platform === 'linux')('a program in namespaces', () => {
  let executor: Executor
  beforeAll(async () => {
    executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  })
  afterAll(async () => {
    await executor.close()
  })

  test('cannot leave sockets lingering after exit, nor can a container', async () => {
    const script = `
import socket
with socket.socket() as own:
    for option in (6, 18), (1, 47), (6, 1):
        own.setsockopt(*option, 1)
        print(own.getsockopt(*option))`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('0\n-1\n1\n')
    expect(seccompProfile()).toMatch(/"setsockopt"/)
  })

  test('cannot make a socket close block, which would stall kernel cleanup', async () => {
    const script = `
import socket, struct
with socket.socket() as own:
    own.setsockopt(1, 13, struct.pack('ii', 1, 3600))
    print(struct.unpack('ii', own.getsockopt(1, 13, 8))[0])
    try: own.setsockopt(6, 31, b'tls')
    except OSError as error: print(error.errno)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('0\n92\n')
    expect(seccompProfile()).toMatch(/"setsockopt"[^\]]*\][^\]]*"valueTwo":13,/)
  })

  test('gets only common socket types, as others can outlive close', async () => {
    const script = `
import socket
def ask(make, *kinds):
    for kind in kinds:
        try: print(bool(make(*kind)), end=' ')
        except OSError as error: print(error.errno, end=' ')
ask(socket.socket, (2, 1, 132), (2, 5, 0), (10, 5, 0), (2, 6, 0), (2, 1, 262), (30, 1, 0), (9, 5, 0), (40, 1, 0))
ask(socket.socketpair, (30, 1, 0), (1, 1, 0))
ask(socket.socket, (1, 5, 0), (2, 1, 6), (2, 2, 17), (16, 3, 0))`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('1 '.repeat(9) + 'True '.repeat(5))
    expect(seccompProfile()).toMatch(/"socketpair"[^\]]*\][^\]]*"SCMP_CMP_GT"/)
  })

  test('cannot pin file pages charged to other cgroups', async () => {
    const script = `
import ctypes, os, resource
page = ctypes.create_string_buffer(1)
print(ctypes.CDLL(None).vmsplice(os.pipe()[1], (ctypes.c_size_t * 2)(ctypes.addressof(page), 1), 1, 0))
print(resource.getrlimit(resource.RLIMIT_MEMLOCK))`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('-1\n(65536, 65536)\n')
  })

  test('cannot lock memory, as rootless Podman may set no memlock limit', async () => {
    const script = `
import ctypes, mmap, socket
libc = ctypes.CDLL(None)
page = ctypes.create_string_buffer(1)
print(libc.mlock(page, 1), libc.mlock2(page, 1, 1), libc.mlockall(2))
for ask in lambda: mmap.mmap(-1, 1, mmap.MAP_PRIVATE | 0x2000), lambda: socket.socket().setsockopt(1, 60, 1):
    try: ask()
    except OSError as error: print(error.errno)
print(*[line.split()[1] for line in open('/proc/self/status') if 'VmLck' in line])`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('0 0 0\n1\n92\n0\n')
    expect(seccompProfile()).toMatch(/"mlock".*"mlock2".*"mlockall".*"mmap"/)
  })

  test('cannot exhaust global kernel resources, such as AIO contexts', async () => {
    const script = `
import ctypes, mmap, platform
libc = ctypes.CDLL(None, use_errno=True)
io_setup = {'x86_64': 206, 'aarch64': 0}[platform.machine()]
print(libc.syscall(io_setup, 1, ctypes.byref(ctypes.c_long())), ctypes.get_errno(), libc.syscall(447, 0))
try: mmap.mmap(-1, 2 ** 21, mmap.MAP_PRIVATE | 0x40000)
except OSError as error: print(error.errno)
# portable builds of Python lack os.memfd_create
MFD_HUGETLB = 4
if libc.memfd_create(b'huge', MFD_HUGETLB) < 0: print(ctypes.get_errno())
print(libc.memfd_create(b'usual', 0) > 0)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('-1 38 -1\n1\n22\nTrue\n')
  })

  test('cannot load BPF filters, which could exhaust JIT memory', async () => {
    const script = `
import ctypes, platform, socket, struct
libc = ctypes.CDLL(None, use_errno=True)
allow_all = ctypes.create_string_buffer(struct.pack('HBBI', 6, 0, 0, 0x7fff0000))
program = struct.pack('HP', 1, ctypes.addressof(allow_all))
seccomp = {'x86_64': 317, 'aarch64': 277}[platform.machine()]
print(libc.syscall(seccomp, 1, 0, program), libc.prctl(22, 2, program, 0, 0))
with socket.socket(2, 2) as own:
    own.setsockopt(1, socket.SO_REUSEPORT, 1)
    print(*[libc.setsockopt(own.fileno(), 1, option, program, len(program)) for option in (26, 51)])`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('-1 -1\n-1 -1\n')
  })

  test('cannot deprioritize a thread to stall disk writers (priority inversion)', async () => {
    const script = `
import os
print(os.nice(0) == os.nice(5))
os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
print(os.sched_getscheduler(0) == os.SCHED_IDLE)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('True\nFalse\n')
    expect(seccompProfile()).toMatch(/"sched_setattr".*"sched_setscheduler".*"setpriority"/)
  })
})
