import { existsSync, mkdtempSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, onTestFinished } from 'vitest'
import { jobDirectories } from '../../src/runtime/commands/environment.ts'
import { MemoryPool } from '../../src/runtime/commands/memory.ts'
import { ResultContent } from '../../src/runtime/commands/result-content.ts'
import { Slot } from '../../src/runtime/commands/slot.ts'
import type { ViewKind } from '../../src/runtime/commands/slot-view.ts'
import { StagingArea } from '../../src/runtime/commands/staging-area.ts'
import { listEntries } from '../../src/runtime/commands/tree.ts'
import { removeTree } from '../../src/fs/remove-tree.ts'
import { applyResult, createFixture, LINES, NAMED, runInShell, SNAPSHOT } from './shell-oracle.ts'

const root = realpathSync(mkdtempSync(join(tmpdir(), 'nightshift-views-')))
const fresh = (): string => mkdtempSync(join(root, 'd-'))
const expected = LINES.map(line => runInShell(line, fresh()))
afterAll(async () => await removeTree(root))

async function openSlot(viewKind: ViewKind, source: 'directory' | 'snapshot') {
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
  const run = async (line: string) =>
    await slot.run({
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
  return { dir, run }
}

it.each([
  ['copy', 'directory'],
  ['copy', 'snapshot'],
  ['unsandboxed-copy', 'directory'],
  ['unsandboxed-copy', 'snapshot'],
  ['overlay', 'snapshot']
] as const)('the view "%s" of a %s gives what bash gives', async (viewKind, source) => {
  const { dir, run } = await openSlot(viewKind, source)
  for (const [i, line] of LINES.entries()) {
    const outcome = await run(line)
    expect(outcome !== 'rerun' && applyResult(line, outcome, dir, fresh())).toEqual(expected[i])
  }
})

it.each(['directory', 'snapshot'] as const)('gives each command in a copy of a %s its own /tmp', async source => {
  const { run } = await openSlot('copy', source)
  const [existing, created] = [join(root, 'existing'), `${root}.created`]
  writeFileSync(existing, 'real')
  const line = `cat ${existing}; test -e ${created} && echo stale; echo x | tee ${existing} > ${created}`
  const outcome = { exitCode: 0, stdout: { data: btoa('real') }, discarded: expect.arrayContaining([created]) }
  expect([await run(line), await run(line)]).toMatchObject([outcome, outcome])
  expect([readFileSync(existing, 'utf8'), existsSync(created)]).toEqual(['real', false])
})
