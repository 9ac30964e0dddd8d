import { readdirSync } from 'node:fs'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { Task } from '../../../src/model/task.ts'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { hostTask, run, scratch } from '../support/tasks.ts'

async function open() {
  const scratchDir = scratch()
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir })
  onTestFinished(async () => await executor.close())
  const shells = (): readonly string[] => readdirSync(`${scratchDir}/${readdirSync(scratchDir)[0]}/shells`)
  const outputOf = async (task: Task): Promise<string> => {
    const { outcome } = await run(executor, task)
    expect(outcome).toMatchObject({ ok: true })
    return outcome.logs.stdout
  }
  return { shells, outputOf }
}

describe.runIf(process.platform === 'linux')('the shell that starts sandboxes', () => {
  test("serves an app's next tasks, passes none of their data on, and then goes", async () => {
    const { shells, outputOf } = await open()
    // more than a pipe holds
    const first = hostTask('echo ${#LONG} $MARK; chmod 0 /dev/stdout /dev/stderr', {
      env: { LONG: 'x'.repeat(100_000), MARK: "it's" }
    })
    expect(await outputOf(first)).toBe("100000 it's\n")
    const before = shells()
    expect(await outputOf({ ...first, env: {} })).toBe('0\n')
    expect([before.length, shells()]).toEqual([1, before])
    await vi.waitFor(() => expect(shells()).toEqual([]), 30_000)
  })

  test('is not shared between apps', async () => {
    const { shells, outputOf } = await open()
    await outputOf(hostTask('true'))
    const before = shells()
    await outputOf(hostTask('true'))
    expect(shells().filter(name => !before.includes(name))).toHaveLength(1)
  })
})
