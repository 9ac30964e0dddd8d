import { execFileSync } from 'node:child_process'
import { appendFileSync, lstatSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { stampAt } from '../../src/fs/entries.ts'
import { applyOperation, type Operation, removal } from '../../src/fs/operations.ts'
import { projectFilter } from '../../src/fs/project.ts'
import { RootedDir } from '../../src/fs/rooted-dir.ts'
import { folder } from '../support/folder.ts'
import { treeOf } from '../support/tree.ts'

it('confines untrusted paths, and follows the symlinks that the user named', async () => {
  const dir = await folder({ 'out/sub/a': '', 'private/key': '' })
  for (const [name, target] of Object.entries({
    named: 'out',
    'out/away': '../private',
    'out/near': 'sub',
    'out/dead': '../new'
  }))
    symlinkSync(target, join(dir, name))
  const root = new RootedDir(join(dir, 'named'))
  expect(root.confine('near/new/..b')).toBe(join(dir, 'out/sub/new/..b'))
  expect(root.confine('away/b', { trustsSymlinks: true })).toBe(join(dir, 'private/b'))
  for (const path of ['../a', '/a', 'sub/../../a', 'sub/', '.', '', 'a\0', 'away/key', 'away/new/a', 'dead/a'])
    expect(() => root.confine(path), path).toThrow(expect.objectContaining({ code: 'NS_E_PATH_UNSAFE' }))
})

function projectFiles(dir: string): readonly string[] {
  const root = new RootedDir(dir)
  return [...root.walk(projectFilter(root))].flatMap(({ path, type }) => (type === 'file' ? path : [])).sort()
}

it('ignores what git ignores', async () => {
  const names = ['a.py', 'a.o', 'A.O', 'top', 'build/a', 'lib/top', 'lib/keep.o', 'lib/b.o', 'lib/build', 'x/y/z.tmp']
  const dir = await folder({
    ...Object.fromEntries(names.map(name => [`project/${name}`, ''])),
    '.gitignore': '\uFEFF*.o\r\n',
    'project/.gitignore': '# comment\n/top\nbuild/\nx/**/*.tmp',
    'project/lib/.gitignore': '!keep.o\n'
  })
  const cwd = join(dir, 'project')
  const listed = execFileSync('sh', ['-c', 'git init -q .. && git ls-files -o --exclude-per-directory=.gitignore'], {
    cwd
  })
  expect(projectFiles(cwd)).toEqual(
    String(listed)
      .split('\n')
      .filter(path => path !== '' && !path.endsWith('.gitignore'))
  )
})

it('leaves out dotfiles and venvs, and lets .nightshiftignore override git', async () => {
  const files = Object.fromEntries(['.env', '.config', 'env/pyvenv.cfg', 'model.bin', 'big'].map(name => [name, '']))
  const dir = await folder({ ...files, '.gitignore': '*.bin', '.nightshiftignore': 'big\n!model.bin\n!.config' })
  expect(projectFiles(dir)).toEqual(['.config', 'model.bin'])
})

async function plannedCommit() {
  const dir = await folder({ a: 'old', 'a.staged': 'new', b: 'gone', 'c.staged': 'inside', log: '1', spool: '23' })
  const at = (name: string): string => join(dir, name)
  const operations: Operation[] = [
    { op: 'install', path: at('a'), from: at('a.staged'), expected: stampAt(at('a')), backup: at('a.old') },
    removal(at('b'), lstatSync(at('b'))),
    { op: 'mkdir', path: at('b') },
    { op: 'install', path: at('b/c'), from: at('c.staged'), expected: '' },
    { op: 'append', path: at('log'), offset: 1, parts: [{ file: at('spool'), start: 0, size: 2 }] }
  ]
  return { dir, at, operations }
}

it.each([0, 1, 2, 3, 4, 5])('redoes a commit that was interrupted after %i steps', async steps => {
  const { dir, at, operations } = await plannedCommit()
  operations.slice(0, steps).forEach(applyOperation)
  if (steps === 4) appendFileSync(at('log'), '2')
  operations.forEach(applyOperation)
  expect(treeOf(dir)).toEqual({ a: 'new', 'a.old': 'old', 'b/c': 'inside', log: '123', spool: '23' })
})

it('destroys nothing that the user wrote between a crash and its redo', async () => {
  const { at, operations } = await plannedCommit()
  operations.slice(0, 3).forEach(applyOperation)
  writeFileSync(at('b/c'), 'mine')
  appendFileSync(at('log'), 'x')
  operations.forEach(applyOperation)
  expect(['b/c.old', 'log'].map(name => readFileSync(at(name), 'utf8'))).toEqual(['mine', '1x23'])
})
