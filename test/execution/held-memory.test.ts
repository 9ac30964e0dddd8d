import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { createHostExecutor } from '../../src/execution/host/host-executor.ts'
import { seccompProfile } from '../../src/execution/sandbox/seccomp.ts'
import type { Executor } from '../../src/model/task.ts'
import { hostTask, run } from './support/tasks.ts'

describe.runIf(process.platform === 'linux')('a program in namespaces', () => {
  let executor: Executor
  beforeAll(async () => {
    executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  })
  afterAll(async () => {
    await executor.close()
  })

  test('cannot have the kernel keep its sockets long after its end, nor can one in a container', async () => {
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

  test('has no SCTP, whose closed sockets can keep each other, nor has one in a container', async () => {
    const script = `
import socket
for kind in (2, 1, 132), (2, 5, 0), (10, 5, 0), (1, 5, 0), (2, 1, 0):
    try: print(socket.socket(*kind).close())
    except OSError as error: print(error.errno)`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('1\n1\n1\nNone\nNone\n')
    expect(seccompProfile()).toMatch(/"socket"[^\]]*\][^\]]*"valueTwo":132/)
  })

  test('cannot hold files in memory that count for others', async () => {
    const script = `
import ctypes, os, resource
page = ctypes.create_string_buffer(1)
print(ctypes.CDLL(None).vmsplice(os.pipe()[1], (ctypes.c_size_t * 2)(ctypes.addressof(page), 1), 1, 0))
print(resource.getrlimit(resource.RLIMIT_MEMLOCK))`
    const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
    expect(outcome.logs.stdout).toBe('-1\n(65536, 65536)\n')
  })
})
