import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import {
  Checkpointer,
  type CheckpointOptions,
  TaskStopped
} from '../../src/commands/runtime/checkpoints/checkpointer.ts'
import { jobDirectories } from '../../src/commands/shared/environment.ts'
import { MemoryPool } from '../../src/commands/runtime/memory.ts'
import { ResultContent } from '../../src/commands/runtime/result-content.ts'
import { Slot } from '../../src/commands/runtime/slot.ts'
import type { ViewKind } from '../../src/commands/runtime/slot-view.ts'
import { RunPermits } from '../../src/commands/worker/run-permits.ts'
import { folder } from '../support/folder.ts'
import { text } from './cluster.ts'

/** A command's first run ends in a planned stop once it prints; `resume` runs the next attempts in a new slot. */
async function stoppedCommand(viewKind: ViewKind, line: string, given: Partial<CheckpointOptions> = {}) {
  const cwd = await folder()
  const dir = await folder()
  await writeFile(join(cwd, 'input.ckpt'), 'not written by the command')
  const spec = { name: 'test', cwd, env: { PATH: '/usr/bin:/bin' } }
  const notices: string[] = []
  const notify = (message: string): void => void notices.push(message)
  const options: CheckpointOptions = {
    label: 'command 1',
    identity: 'first',
    path: join(dir, 'checkpoint'),
    fetchedPath: undefined,
    intervalMs: 60_000,
    graceMs: 10_000,
    maxBytes: () => 1e6,
    wasPreempted: async () => false,
    onSaved: async () => undefined,
    onUnusable: () => undefined,
    notify,
    ...given
  }
  const run = async (checkpointer: Checkpointer, isStopped: boolean) => {
    const fixed = { imported: [], snapshot: undefined, network: true, seesCommits: false, niceness: 0 }
    const layout = { ...jobDirectories(spec, spec.env, [dir]), ...fixed }
    const slot = new Slot({ spec, env: spec.env, layout, dir, viewKind, notify })
    onTestFinished(async () => await slot.close())
    const stop = new AbortController()
    return await slot.run({
      argv: ['bash', '-c', line],
      env: { WAIT: isStopped ? '600' : '0' },
      stdin: undefined,
      inputs: { paths: [], entries: [] },
      content: new ResultContent(dir),
      signal: new AbortController().signal,
      gate: { isOpen: true, onChange: () => () => undefined },
      memory: { reservedMiB: 512, isLimit: false, usedMiB: 0 },
      pool: new MemoryPool(() => 512),
      permits: new RunPermits(1, undefined),
      onOutput: () => (isStopped ? stop.abort() : undefined),
      checkpoints: { checkpointer, patterns: ['*.ckpt', 'a [1].state'], stop: stop.signal }
    })
  }
  await expect(run(new Checkpointer(options), true)).rejects.toThrow(TaskStopped)
  const resume = async (changed: Partial<CheckpointOptions> = {}) => {
    const checkpointer = new Checkpointer({ ...options, ...changed })
    for (;;) {
      const outcome = await run(checkpointer, false)
      if (outcome !== 'rerun') return outcome
    }
  }
  return { resume, notices, path: options.path }
}

const TWO_STEPS = `[ -e deep/é.ckpt ] || { mkdir deep; echo 1 > deep/é.ckpt; echo 2 > 'a [1].state'; echo first; }
  sleep $WAIT; cat deep/é.ckpt 'a [1].state'`

it.each(['overlay', 'copy', 'unsandboxed-copy'] as const)(
  'continues a stopped command in the view "%s"',
  async kind => {
    const { resume, notices } = await stoppedCommand(kind, `[ $WAIT = 0 ] && echo again; ${TWO_STEPS}`)
    const { stdout, changes } = await resume()
    expect(text(stdout)).toBe('first\nagain\n1\n2\n')
    expect(changes.map(({ path }) => path).sort()).toEqual(['a [1].state', 'deep', 'deep/é.ckpt'])
    expect(notices).toEqual([])
  }
)

it.each(['overlay', 'copy', 'unsandboxed-copy'] as const)(
  'continues its other outputs too in the view "%s"',
  async kind => {
    const { resume, notices } = await stoppedCommand(kind, `mkdir -p out; echo $WAIT >>out/rows; ${TWO_STEPS}`)
    const rows = (await resume()).changes.find(({ path }) => path === 'out/rows')
    expect([rows?.kind === 'file' && text(rows.content), notices]).toEqual(['600\n0\n', []])
  }
)

it('knows after a restart that a command only appends to a file', async () => {
  const { resume } = await stoppedCommand('overlay', `echo $WAIT >>input.ckpt; ${TWO_STEPS}`)
  const { changes, fileAccesses } = await resume()
  const index = changes.findIndex(({ path }) => path === 'input.ckpt')
  expect([changes[index], fileAccesses?.[index]]).toMatchObject([
    { content: { data: btoa('600\n0\n') } },
    { use: 'appended' }
  ])
})

it("does not use another command's checkpoint", async () => {
  const { resume, notices } = await stoppedCommand('overlay', `[ $WAIT = 0 ] && echo again; ${TWO_STEPS}`)
  expect(text((await resume({ identity: 'second' })).stdout)).toBe('again\nfirst\n1\n2\n')
  expect(notices).toHaveLength(1)
})

it('says so when a checkpoint is too large', async () => {
  const { notices, path } = await stoppedCommand('overlay', TWO_STEPS, { maxBytes: () => 1 })
  expect([notices.length, existsSync(path)]).toEqual([1, false])
})

it('starts afresh when a command fails on its checkpoint', async () => {
  const { resume, notices } = await stoppedCommand('overlay', `[ -e deep/é.ckpt ] && exit 1; ${TWO_STEPS}`)
  const { exitCode, stdout } = await resume()
  expect([exitCode, text(stdout), notices.length]).toEqual([0, 'first\n1\n2\n', 1])
})
