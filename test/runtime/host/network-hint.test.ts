import { expect, it, onTestFinished } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { hostTask, run, scratch } from '../support/tasks.ts'

const python = (code: string): string => `/usr/bin/python3 -c "import socket; ${code}"`

// Only the sandboxes without a network try to reach anything.
it.each([
  ['a failed lookup', python("socket.getaddrinfo('models.invalid', 80)"), 'none', true],
  ['a cause on stdout', 'echo connect: Network is unreachable; echo giving up >&2; exit 1', 'none', true],
  ['another error', python("open('missing')"), 'none', false],
  ['an app that has a network', 'echo Network is unreachable >&2; exit 1', 'egress', false]
] as const)('names the network setting only where it helps: %s', async (_, script, network, isNamed) => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: scratch() })
  onTestFinished(async () => await executor.close())
  const { outcome } = await run(executor, hostTask(script, { host: { programs: [], pythonModules: [], network } }))
  expect(outcome).toMatchObject({ code: 'EXIT_NONZERO' })
  expect(!outcome.ok && outcome.message.includes('"network": "egress"')).toBe(isNamed)
})
