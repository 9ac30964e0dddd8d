import { execFileSync, spawnSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join, resolve } from 'node:path'
import type { CommandResult, ContentRef } from '../../src/model/command.ts'
import { osPath } from '../../src/util/os-string.ts'

const FIXTURE = `umask 022; mkdir -p work/{d/e,out} ref && echo outside > ref/r && cd work && seq 3 > a && seq 30000 > big &&
echo x > d/x && echo y > d/e/y && chmod 600 a && ln -s a link && touch -d @1000000000 a big d/x d/e/y`
export const SNAPSHOT = ['a', 'link', 'd/x', 'd/e/y', 'out']
export const NAMED = ['big', '../ref/r']

/** Each starts from the fixture, so all of them in one slot also show that a view is reset. */
export const LINES = [
  'gzip a big',
  'sed -i 1d a',
  'echo more >> a; seq 9 >> big',
  'cp -p a out/b',
  'touch out/c',
  'rm -r d',
  'rm -r d; mkdir -p d/e; echo z > d/z',
  'mv d moved',
  'rm a; mkdir a; touch a/f',
  'rm -r d; echo file > d',
  'ln -sf big link; mkdir empty',
  'chmod +x a; chmod 700 d',
  'printf 9 1<> a; touch -r big a',
  ': >> a',
  'cp big one; ln one two',
  String.raw`echo x > $'caf\xe9'; touch $'new\nline'`,
  'for i in {1..9}; do seq $i 9000 > n$i; done',
  '(sleep 0.2; echo late > l) &',
  'cat big ../ref/r; echo e > /dev/stderr; exit 3',
  'find . -printf "%p %y %m\\n" | sort; date -r a +%s; cat a'
]

/** Returns the directory to work in. */
export function createFixture(dir: string): string {
  fs.mkdirSync(dir, { recursive: true })
  execFileSync('bash', ['-c', FIXTURE], { cwd: dir })
  return join(dir, 'work')
}

function describeTree(cwd: string): string {
  const list = String.raw`{ find . -printf '%p %y %m %l\n' -type f -printf '%p %n\n'; find . -type f ! -newermt 2020-01-01; find . -type f -exec cksum {} +; } | sort`
  return execFileSync('sh', ['-c', list], { cwd, encoding: 'latin1' })
}

export function runInShell(line: string, dir: string) {
  const cwd = createFixture(dir)
  const { stdout, status } = spawnSync('bash', ['-c', `umask 022; ${line}`], {
    cwd,
    encoding: 'utf8',
    env: { PATH: '/usr/bin:/bin' }
  })
  return { line, stdout, status, tree: describeTree(cwd) }
}

/** The same description, after applying a result to a fresh fixture. */
export function applyResult(
  line: string,
  result: Pick<CommandResult, 'changes' | 'stdout' | 'exitCode'>,
  blobDir: string,
  dir: string
) {
  const cwd = createFixture(dir)
  const bytes = (content: ContentRef): Buffer =>
    'data' in content
      ? Buffer.from(content.data, 'base64')
      : fs.readFileSync(join(blobDir, content.blob)).subarray(content.offset, content.offset + content.size)
  for (const change of result.changes) {
    const path = osPath(resolve(cwd, change.path))
    if (change.kind === 'remove') (fs.lstatSync(path).isDirectory() ? fs.rmdirSync : fs.unlinkSync)(path)
    if (change.kind === 'file' || change.kind === 'symlink') fs.rmSync(path, { force: true })
    if (change.kind === 'symlink') fs.symlinkSync(change.target, path)
    if (change.kind === 'link') fs.linkSync(resolve(cwd, change.target), path)
    if (change.kind === 'directory') fs.mkdirSync(path, { recursive: true })
    if ('content' in change) fs.appendFileSync(path, bytes(change.content))
    if (!('mode' in change)) continue
    fs.chmodSync(path, change.mode)
    fs.utimesSync(path, change.mtimeMs / 1000, change.mtimeMs / 1000)
  }
  return { line, stdout: bytes(result.stdout).toString(), status: result.exitCode, tree: describeTree(cwd) }
}
