import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import type Docker from 'dockerode'
import { afterAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { killProcesses } from '../../../src/runtime/containers/engine.ts'
import { LogCapture } from '../../../src/runtime/log-capture.ts'
import { ControlGroups } from '../../../src/runtime/programs/control-groups.ts'
import { ProcessTree } from '../../../src/runtime/programs/process-tree.ts'
import { runProgram } from '../../../src/runtime/programs/program-run.ts'
import { ownMs } from '../../../src/runtime/hardware/usage.ts'
import { scratch } from '../support/tasks.ts'
import { LaunchShells } from '../../../src/runtime/programs/launch-shells.ts'

vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())
vi.mock(import('node:fs'), async original => {
  const fs = await original()
  return { ...fs, readFileSync: vi.fn(fs.readFileSync) as typeof fs.readFileSync }
})
vi.mock(import('node:fs/promises'), async original => {
  const fs = await original()
  return { ...fs, stat: vi.fn(fs.stat) as typeof fs.stat }
})

const groups = await ControlGroups.open()

// On Linux 6.1, reads of these /proc files block for as long as the app stalls execve. Recent kernels do not block.
describe.runIf(process.platform === 'linux')('an app that can stall execve', () => {
  it.skipIf(groups === undefined)('has its CPU time counted without reading /proc/PID/stat', async () => {
    const command = { file: '/bin/sh', args: ['-c', 'echo $$; while :; do :; done'], env: {}, inNamespaces: false }
    const [logs, ending] = [new LogCapture(1000, undefined), new AbortController()]
    let reportedMs = 0
    const beforeMs = ownMs()
    const ran = runProgram(() => Promise.resolve(command), {
      limits: { wallMs: 60_000, memoryMiB: 64, outputBytes: 2 ** 30, outputFiles: 1, logBytes: 1000 },
      processes: 8,
      areas: [{ path: scratch(), endsWithTask: false, fullness: () => Promise.resolve(undefined) }],
      logs,
      signal: ending.signal,
      gate: undefined,
      groups,
      cores: () => 1,
      shells: new LaunchShells(scratch()),
      owner: '',
      onCpu: ms => (reportedMs += ms),
      niceness: 0
    })
    onTestFinished(async () => {
      ending.abort()
      await ran
    })
    await vi.waitFor(() => expect(reportedMs).toBeGreaterThan(500))
    expect(ownMs() - beforeMs).toBeGreaterThanOrEqual(reportedMs)
    const read = vi.mocked(readFileSync).mock.calls.map(([path]) => path)
    expect(read).toContain(`/proc/${process.pid}/stat`)
    expect(read).not.toContain(`/proc/${logs.end().stdout.trim()}/stat`)
  })

  it('is killed as container init without reading /proc/PID/stat', async () => {
    const id = 'a-container'
    const engine = spawn('/bin/sh', ['-c', `sh -c 'echo $$; exec cat'; :`, id])
    onTestFinished(() => void engine.stdin.end())
    const Pid = Number(String(await once(engine.stdout, 'data')))
    await killProcesses({ id, inspect: () => Promise.resolve({ State: { Pid } }) } as unknown as Docker.Container)
    await vi.waitFor(() => expect(engine.exitCode).toBe(0))
    expect(vi.mocked(readFileSync).mock.calls.map(([path]) => path)).not.toContain(`/proc/${Pid}/stat`)
  })

  it('has its open files inspected serially', async () => {
    const app = spawn('cat')
    onTestFinished(() => void app.kill('SIGKILL'))
    await once(app, 'spawn')
    let [waiting, maxWaiting] = [0, 0]
    onTestFinished(() => void vi.mocked(stat).mockReset())
    vi.mocked(stat).mockImplementation(async () => {
      maxWaiting = Math.max(maxWaiting, ++waiting)
      await Promise.resolve()
      waiting--
      throw new Error('it is closed')
    })
    await new ProcessTree(app.pid ?? 0).deletedBytes(0)
    expect(maxWaiting).toBe(1)
  })
})
