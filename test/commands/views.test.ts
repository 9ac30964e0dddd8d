import { mkdtempSync, realpathSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, onTestFinished } from 'vitest'
import { jobDirectories } from '../../src/runtime/commands/environment.ts'
import { MemoryPool } from '../../src/runtime/commands/memory.ts'
import { ResultContent } from '../../src/runtime/commands/result-content.ts'
import { Slot } from '../../src/runtime/commands/slot.ts'
import { StagingArea } from '../../src/runtime/commands/staging-area.ts'
import { listEntries } from '../../src/runtime/commands/tree.ts'
import { removeTree } from '../../src/fs/remove-tree.ts'
import { applyResult, createFixture, LINES, NAMED, runInShell, SNAPSHOT } from './shell-oracle.ts'

const root = realpathSync(mkdtempSync(join(tmpdir(), 'nightshift-views-')))
const fresh = (): string => mkdtempSync(join(root, 'd-'))
const expected = LINES.map(line => runInShell(line, fresh()))
afterAll(async () => await removeTree(root))

it.each([
  ['copy', 'directory'],
  ['copy', 'snapshot'],
  ['unsandboxed-copy', 'directory'],
  ['unsandboxed-copy', 'snapshot'],
  ['overlay', 'snapshot']
] as const)('the view "%s" of a %s gives what bash gives', async (viewKind, source) => {
  const [cwd, dir] = [createFixture(fresh()), fresh()]
  const env = { PATH: '/usr/bin:/bin' }
  const spec = { name: 'test', cwd, env }
  const list = (paths: string[]) => listEntries(paths, { cwd, hidden: [], isRecursive: false })
  const snapshot = source === 'snapshot' ? new StagingArea(join(dir, 'snapshot')) : undefined
  await snapshot?.update(list(SNAPSHOT))
  const layout = {
    ...jobDirectories(spec, env, [dir]),
    imported: [],
    snapshot,
    network: false,
    seesCommits: false,
    niceness: 0
  }
  const slot = new Slot({ spec, env, layout, dir, viewKind, notify: message => expect.fail(message) })
  onTestFinished(async () => await slot.close())
  for (const [i, line] of LINES.entries()) {
    const outcome = await slot.run({
      argv: ['bash', '-c', line],
      env: {},
      stdin: undefined,
      inputs: { paths: NAMED, entries: snapshot === undefined ? [] : list(NAMED) },
      content: new ResultContent(dir),
      signal: new AbortController().signal,
      gate: { isOpen: true, onChange: () => () => undefined },
      memory: { reservedMiB: 512, isLimit: false, usedMiB: 0 },
      pool: new MemoryPool(() => 512),
      onOutput: () => undefined
    })
    expect(outcome !== 'rerun' && applyResult(line, outcome, dir, fresh())).toEqual(expected[i])
  }
})
