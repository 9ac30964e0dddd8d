import { describe, expect, it, onTestFinished } from 'vitest'
import { openEmbeddedExecutor } from '../../../src/runtime/executors.ts'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import { ownMs } from '../../../src/runtime/hardware/usage.ts'
import { hostTask, pythonTask, run, scratch } from '../support/tasks.ts'

const LOOP = { limits: { wallMs: 1500 } }

// Otherwise a finished task looks like external load, and the worker pauses and returns tasks unpaid.
describe.runIf((await detectIsolation()) === 'namespaces')('node CPU time', () => {
  it.each([
    ['python-wasm', pythonTask('while True: pass', LOOP)],
    ['host', hostTask('while :; do :; done', LOOP)]
  ] as const)('includes a finished %s task', async (platform, task) => {
    const options = { slots: 1, ready: 0, isolation: 'namespaces', scratchDir: scratch() } as const
    const executor = await openEmbeddedExecutor(platform, options)
    onTestFinished(() => executor.close())
    await executor.selfTest(new AbortController().signal)
    const beforeMs = ownMs()
    const { outcome } = await run(executor, task)
    expect(outcome).toMatchObject({ code: 'TIMEOUT' })
    // the kernel counts in ticks
    expect(ownMs() - beforeMs).toBeGreaterThan(outcome.usage.cpuMs - 50)
  })
})
