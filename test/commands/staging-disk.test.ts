import { execFileSync } from 'node:child_process'
import { mkdirSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { jobDirectories } from '../../src/commands/shared/environment.ts'
import { MemoryPool } from '../../src/commands/runtime/memory.ts'
import { ResultContent } from '../../src/commands/runtime/result-content.ts'
import { Slot } from '../../src/commands/runtime/slot.ts'
import { RunPermits } from '../../src/commands/worker/run-permits.ts'
import { folder } from '../support/folder.ts'

it.runIf(process.getuid?.() === 0)('fails a command that fills the staging disk, and names that disk', async () => {
  const cwd = realpathSync(await folder())
  const disk = realpathSync(await folder())
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=2m', 'none', disk])
  onTestFinished(() => void execFileSync('umount', ['-l', disk]))
  const dir = join(disk, 'job')
  mkdirSync(dir)
  const env = { PATH: '/usr/bin:/bin' }
  const spec = { name: 'test', cwd, env }
  const fixed = { imported: [], snapshot: undefined, network: false, seesCommits: false, niceness: 0 }
  const layout = { ...jobDirectories(spec, env, [disk]), ...fixed }
  const slot = new Slot({ spec, env, layout, dir, viewKind: 'overlay', notify: () => undefined })
  onTestFinished(async () => await slot.close())
  const run = async (line: string) =>
    await slot.run({
      argv: ['sh', '-c', line],
      env: {},
      stdin: undefined,
      inputs: { paths: [], entries: [] },
      content: new ResultContent(dir),
      signal: new AbortController().signal,
      gate: { isOpen: true, onChange: () => () => undefined },
      memory: { reservedMiB: 512, isLimit: false, usedMiB: 0 },
      pool: new MemoryPool(() => 512),
      permits: new RunPermits(1, undefined),
      onOutput: () => undefined
    })
  const full = { exitCode: 1, changes: [], failure: { code: 'DISK_FULL', message: expect.stringContaining(disk) } }
  expect(await run('echo small >a')).toMatchObject({ exitCode: 0, changes: [{ path: 'a' }] })
  expect(await run('head -c 3000000 /dev/zero >a 2>/dev/null; true')).toMatchObject(full)
  expect(await run('head -c 3000000 /dev/zero >a || rm a')).toMatchObject(full)
})
