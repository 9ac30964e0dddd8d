import { readFileSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { hostTask, run, scratch } from '../support/tasks.ts'

test.runIf(process.platform === 'linux').each([
  ['TERM', 143],
  ['HUP', 129],
  ['KILL', 137],
  // Node has no name for this signal and reports exit code 0.
  ['40', 128]
])('sending %s to the process group is an app failure', async (signal, exitCode) => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: scratch() })
  onTestFinished(async () => await executor.close())
  const { outcome } = await run(executor, hostTask(`sleep 60 & echo last words; kill -${signal} 0`))
  expect(outcome).toMatchObject({ failureClass: 'app', code: 'EXIT_NONZERO', exitCode })
  if (['TERM', 'HUP'].includes(signal)) expect(outcome.logs.stdout).toBe('last words\n')
})

function descendants(pid: string): readonly string[] {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []
  return children.flatMap(child => [child, ...descendants(child)])
}

test.runIf(process.platform === 'linux')('the shell that starts an app has its core dump limit', async () => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: scratch() })
  onTestFinished(async () => await executor.close())
  const seen = new AbortController()
  let limits: readonly string[] = []
  await run(executor, hostTask('echo runs; exec sleep 60'), seen.signal, () => {
    const shells = descendants(String(process.pid)).filter(pid => readFileSync(`/proc/${pid}/comm`, 'utf8') === 'sh\n')
    limits = shells.map(pid => readFileSync(`/proc/${pid}/limits`, 'utf8'))
    seen.abort()
  })
  expect(new Set(limits.map(text => /^Max core file size +(\S+)/m.exec(text)?.[1]))).toEqual(new Set(['1']))
})
