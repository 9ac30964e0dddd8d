import {
  chmodSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmdirSync,
  truncateSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it, onTestFinished } from 'vitest'
import { jobDirectories } from '../../src/commands/shared/environment.ts'
import { MemoryPool } from '../../src/commands/runtime/memory.ts'
import { ResultContent } from '../../src/commands/runtime/result-content.ts'
import { Slot } from '../../src/commands/runtime/slot.ts'
import type { ViewKind } from '../../src/commands/runtime/slot-view.ts'
import { StagingArea } from '../../src/commands/runtime/staging-area.ts'
import { listEntries } from '../../src/commands/shared/tree.ts'
import { RunPermits } from '../../src/commands/worker/run-permits.ts'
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
      permits: new RunPermits(1, undefined),
      onOutput: () => undefined
    })
  return { cwd, dir, run }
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

it('gives a command in a copy the real /tmp', async () => {
  const { run } = await openSlot('copy', 'directory')
  const existing = join(root, 'existing')
  writeFileSync(existing, 'real')
  expect(await run(`cat ${existing}; echo x >${existing}`)).toMatchObject({ stdout: { data: btoa('real') } })
  expect(readFileSync(existing, 'utf8')).toBe('x\n')
})

it('refuses a directory that is too large to copy, rather than show a part of it', async () => {
  const { cwd, run } = await openSlot('copy', 'directory')
  writeFileSync(join(cwd, 'large'), '')
  truncateSync(join(cwd, 'large'), 2 ** 30)
  await expect(run('true')).rejects.toThrow(cwd)
})

describe('an overlay that outlasts commands which only add files', () => {
  const ADDING = 'echo 1 > top; echo 2 > out/added; echo 3 > d/e/added; mkdir -p new/er; ln -s top new/er/link'

  async function openUsedSlot() {
    const slot = await openSlot('overlay', 'directory')
    await slot.run(ADDING)
    return slot
  }

  it('is rid of them without a new mount', async () => {
    const { dir } = await openUsedSlot()
    const [slot = ''] = readdirSync(dir)
    expect(readdirSync(join(dir, slot, '0/upper'), { recursive: true }).sort()).toEqual([
      '.nightshift-old',
      'd',
      'd/e',
      'out'
    ])
  })

  it('gives what bash gives', async () => {
    const { dir, run } = await openUsedSlot()
    for (const [i, line] of LINES.entries()) {
      const outcome = await run(line)
      expect(outcome !== 'rerun' && applyResult(line, outcome, dir, fresh())).toEqual(expected[i])
      await run(ADDING)
    }
  })

  it('does not hide or remove a file that was committed under the same name', async () => {
    const { cwd, run } = await openUsedSlot()
    await run('test -e out/same')
    writeFileSync(join(cwd, 'out/same'), 'theirs')
    expect(await run('echo mine > out/same')).toMatchObject({ changes: [{ kind: 'file', path: 'out/same' }] })
    expect(await run('cat out/same')).toMatchObject({ stdout: { data: btoa('theirs') }, changes: [] })
  })

  it('does not revert what others have done to the directories', async () => {
    const { cwd, run } = await openUsedSlot()
    rmdirSync(join(cwd, 'out'))
    chmodSync(join(cwd, 'd'), 0o700)
    expect(await run('true')).toMatchObject({ changes: [] })
    expect(await run('touch d/other')).toMatchObject({ changes: [{ kind: 'file', path: 'd/other' }] })
  })

  it('shows what was committed since the last command', async () => {
    const { cwd, run } = await openUsedSlot()
    await run('test -e late')
    writeFileSync(join(cwd, 'late'), 'committed')
    expect(await run('cat late')).toMatchObject({ stdout: { data: btoa('committed') }, changes: [] })
  })
})
