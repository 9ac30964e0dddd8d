import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, expect, it } from 'vitest'
import { CommandTask, JobMachine } from '../../src/commands/scheduler/task.ts'
import { LiveSnapshot } from '../../src/commands/service/persistent/live-snapshot.ts'
import { blockKey, type FileEntry, type FileQuery, formatStamp, refusalCode } from '../../src/protocol/caller-files.ts'
import { ProjectFiles } from '../../src/commands/service/project-files.ts'
import { SharedView } from '../../src/commands/service/sharing/shared-view.ts'
import type { SnapshotEntry } from '../../src/protocol/commands.ts'

const KEY = `-----BEGIN OPENSSH ${'PRIVATE'} KEY-----\nAAAA\n`
const home = realpathSync(mkdtempSync(join(tmpdir(), 'nightshift-sharing-')))
const cwd = join(home, 'project')
afterAll(() => rmSync(home, { recursive: true }))

const SHARED = [
  'project/data',
  'project/owner-only',
  'project/.gitignore',
  'project/.env.d/lib',
  'project/ca.pem',
  'project/deep/weights.owner-only',
  'project/data.old',
  'project/token_1.json',
  '.profile',
  'notes'
]
const CREDENTIALS = [
  ...['.bashrc', '.Rhistory', '.ipython/profile_default/history.sqlite', '.pg_service.conf', '.dbt/profiles.yml'],
  ...['.gradle/gradle.properties', '.config/wandb/settings', '.docker.bak/config.json', 'project/kubeconfig'],
  ...['project/terraform.tfstate.backup', 'project/prod.tfstate', 'project/terraform.tfvars', 'project/prod.env~'],
  ...['project/credentials.json.old', 'project/secrets.yaml.old-2', 'project/secrets_3.yaml', 'project/deploy.pem'],
  ...['project/key-owner-only', 'project/deep/unversioned-owner-only']
]
const WITHHELD = [
  ...['project/.env', 'project/.env.local', 'project/deep/id_rsa', 'project/deploy.pem', 'project/ignored/file'],
  ...['project/.git/config', '.ssh/config', '.aws/credentials', '.netrc', '.cache/huggingface/token', 'state/key'],
  ...['owner-only', 'closed/file', ...CREDENTIALS]
]
const CONTENT: Record<string, string> = {
  '.bashrc': 'export OPENAI_API_KEY="abc"',
  'project/deep/.gitignore': 'unversioned*\n*.owner-only',
  'project/deploy.pem': KEY,
  'project/.git/config': 'url = https://me:word@example.org/x',
  'project/.nightshiftignore': 'ignored/'
}
for (const name of [...SHARED, ...WITHHELD, 'project/.nightshiftignore', 'project/deep/.gitignore']) {
  mkdirSync(dirname(join(home, name)), { recursive: true })
  writeFileSync(join(home, name), CONTENT[name] ?? 'text')
  chmodSync(dirname(join(home, name)), name.startsWith('closed/') ? 0o700 : 0o755)
  chmodSync(join(home, name), name.endsWith('owner-only') ? 0o600 : 0o644)
}
chmodSync(home, 0o700)
symlinkSync('../.ssh', join(cwd, 'directory-link'))
symlinkSync('../.netrc', join(cwd, 'file-link'))

/** A worker of a job, which asks what it likes. */
function worker({
  env = {},
  files = [] as string[],
  hasTask = true,
  hasCaller = true,
  isPrefetch = false,
  directory = cwd
} = {}) {
  const announced: string[] = []
  const view = new SharedView(
    { name: 'test', cwd: directory, env: { HOME: home, NIGHTSHIFT_SHARE: 'all', ...env } },
    join(home, 'state'),
    { hasCaller: () => hasCaller, onCredential: path => announced.push(path.slice(home.length + 1)) }
  )
  const machine = new JobMachine('peer', { name: 'desktop', slots: 1, memoryMiB: 1, isSuspended: false }, 0)
  if (hasTask) machine.assigned.set(1, new CommandTask({ seq: 1, argv: ['true'], files }))
  const ask = async (query: FileQuery): Promise<unknown> => {
    const { value, error } = await view.answer(machine, 1, query)
    return error === undefined ? value : refusalCode(error)
  }
  const readBlock = async (
    name: string,
    index: number,
    meanwhile?: (path: string) => void
  ): Promise<string | undefined> => {
    const path = name.startsWith('/') ? name : `${home}/${name}`
    const entry = await ask({ op: 'lookup', path })
    const guess = formatStamp({ mode: 0o100644n, size: 4n, nlink: 1n, ino: 1n, mtimeNs: 0n, ctimeNs: 0n }, '')
    const key = blockKey({ path, stamp: Array.isArray(entry) ? (entry as unknown as FileEntry)[0] : guess, index })
    meanwhile?.(path)
    try {
      for await (const bytes of view.sourceFor(machine, new ProjectFiles(cwd, []), isPrefetch).read(key))
        return String(bytes)
      return undefined
    } catch (error) {
      return refusalCode((error as Error).message)
    }
  }
  return { view, announced, ask, readBlock, read: async (name: string) => await readBlock(name, 0) }
}

it.each(SHARED)('shares %s', async name => expect(await worker().read(name)).toBe('text'))
it.each(WITHHELD)('withholds %s', async name => expect(await worker().read(name)).toBe('WITHHELD'))

it.each(['project/directory-link/config', 'project/file-link', 'project/../.netrc', '/proc/self/environ', '/dev/zero'])(
  'gives nothing for %s',
  async name => expect(await worker().read(name)).toMatch(/^(WITHHELD|ESTALE)$/)
)

it.each([
  ['rewritten', 'text', 'text', (path: string) => writeFileSync(path, 'other text')],
  ['removed', 'text', 'text', rmSync],
  ['removed, and was a key', KEY, 'WITHHELD', rmSync]
])('answers as before for a file that the job has %s', async (_, content, expected, change) => {
  const path = join(home, 'changing')
  writeFileSync(path, content, { mode: 0o644 })
  // Until the file system's clock has ticked, a stamp does not identify the content.
  await delay(50)
  const { view, readBlock } = worker()
  const commit = (): void => {
    view.retainVersions([{ kind: 'remove', path }])
    change(path)
  }
  expect(await readBlock(path, 0, commit)).toBe(expected)
})

it('gives no part of a key from another offset', async () => {
  expect(await worker().readBlock('project/deploy.pem', 2 ** -20)).toBe('WITHHELD')
})

it('does not list a withheld directory, but tells an absent name from a withheld one', async () => {
  const { ask } = worker()
  expect(await ask({ op: 'list', path: `${home}/.ssh` })).toBeNull()
  expect(await ask({ op: 'names', path: `${home}/.ssh` })).toBe('WITHHELD')
  expect(await ask({ op: 'lookup', path: `${home}/.ssh/config` })).toBe('WITHHELD')
  expect(await ask({ op: 'lookup', path: `${home}/.ssh/none` })).toBeNull()
})

it('gives nothing to a worker without a task, or of a job that shares only a snapshot', async () => {
  expect(await worker({ hasTask: false }).read('project/data')).toBe('NO_TASK')
  expect(await worker({ hasTask: false }).ask({ op: 'list', path: cwd })).toBe('NO_TASK')
  expect(await worker({ env: { NIGHTSHIFT_SHARE: 'snapshot' } }).read('project/data')).toBe('WITHHELD')
})

it('shares a named path unless it is a credential, and a basefile even then', async () => {
  const { read } = worker({ files: ['../closed', 'ignored/file', '.env', '..'] })
  expect(await Promise.all(['closed/file', 'project/ignored/file', 'project/.env', 'owner-only'].map(read))).toEqual([
    'text',
    'text',
    'WITHHELD',
    'WITHHELD'
  ])
  const chosen = worker({ env: { NIGHTSHIFT_BASEFILES: '.env:deploy.pem' } })
  expect([await chosen.read('project/.env'), await chosen.read('project/deploy.pem')]).toEqual(['text', KEY])
})

it('shares and announces the credentials that a command names, if it cannot move to the caller', async () => {
  const files = ['.env', 'deploy.pem', 'deep', 'data', 'file-link', '../state/key', '..', '.']
  const { read, announced } = worker({ files, hasCaller: false })
  const credentials = ['project/.env', 'project/deploy.pem', 'project/deep/id_rsa', '.netrc']
  for (const name of [...credentials, 'project/data']) expect(await read(name)).toBe(CONTENT[name] ?? 'text')
  for (const name of ['project/.env.local', '.ssh/config', 'state/key']) expect(await read(name)).toBe('WITHHELD')
  expect(announced).toEqual(credentials)
})

it('sends no credential for a prefetch', async () => {
  const { read, announced } = worker({ files: ['.env', 'deploy.pem', 'data'], hasCaller: false, isPrefetch: true })
  const answers = ['.env', 'deploy.pem', '.env.local', 'data'].map(async name => await read(`project/${name}`))
  expect(await Promise.all(answers)).toEqual(['NO_PREFETCH', 'NO_PREFETCH', 'WITHHELD', 'text'])
  expect(announced).toEqual([])
})

it('withholds a file that it has shared once its directory is closed, or replaced by a symlink', async () => {
  const { read } = worker()
  const dir = join(home, 'changing')
  mkdirSync(dir, { mode: 0o755 })
  writeFileSync(join(dir, 'config'), 'text')
  expect(await read('changing/config')).toBe('text')
  chmodSync(dir, 0o700)
  expect(await read('changing/config')).toBe('WITHHELD')
  renameSync(dir, `${dir}-moved`)
  symlinkSync('.ssh', dir)
  expect(await read('changing/config')).toBe('ESTALE')
})

it('shares programs with their libraries, what their symlinks lead to, and editable packages', async () => {
  const site = 'tools/one/lib/python3.15/site-packages'
  const shared = [
    '.local/lib/module',
    'node/lib/npm',
    'tools/one/pyvenv.cfg',
    'tools/one/bin/one',
    'sources/a.py',
    'modules/b.py'
  ]
  const withheld = ['.local/share/notes', 'node/notes', 'tools/two/bin/two']
  for (const name of [...shared, ...withheld, '.local/bin/x', 'node/bin/node', `${site}/x.pth`]) {
    mkdirSync(dirname(join(home, name)), { recursive: true })
    writeFileSync(join(home, name), name.endsWith('.pth') ? `${home}/sources\n` : 'text')
  }
  symlinkSync('../../tools/one/bin/one', join(home, '.local/bin/one'))
  const env = { NIGHTSHIFT_SHARE: '', PATH: `${home}/.local/bin:${home}/node/bin`, PYTHONPATH: `${home}/modules` }
  const { read } = worker({ env })
  expect(await Promise.all(shared.map(read))).toEqual(shared.map(() => 'text'))
  expect(await Promise.all(withheld.map(read))).toEqual(withheld.map(() => 'WITHHELD'))
})

it.each(['', 'misspelt'])('shares only the project, named paths and the system for %j', async NIGHTSHIFT_SHARE => {
  const { read, ask } = worker({ env: { NIGHTSHIFT_SHARE }, files: ['../closed/file'] })
  expect(await Promise.all(['project/data', 'closed/file', 'notes'].map(read))).toEqual(['text', 'text', 'WITHHELD'])
  expect(await ask({ op: 'names', path: home })).toBe('WITHHELD')
  expect(await read('/etc/passwd')).toContain('root')
})

const filesOf = (entries: readonly SnapshotEntry[]): string[] =>
  entries.flatMap(({ kind, path }) => (kind === 'file' ? path.slice(home.length + 1) : [])).sort()

it('keeps the same credentials out of a snapshot, also behind a symlink, unless they are basefiles', () => {
  const files = new ProjectFiles(cwd, [], [join(cwd, '.env')])
  const listed = [...SHARED, ...CREDENTIALS, 'project/.env', 'project/file-link'].map(name => join(home, name))
  expect(filesOf(files.offerSnapshot(listed))).toEqual([...SHARED, 'project/.env'].sort())
  expect([...files.withheld]).toEqual([...CREDENTIALS, '.netrc'].map(name => join(home, name)))
})

it('keeps them out of the snapshot for function calls', async () => {
  const files = new ProjectFiles(cwd, [])
  const { entries } = await new LiveSnapshot([cwd], [], path => files.withholds(path)).list()
  expect(filesOf(entries)).toEqual(SHARED.filter(name => /^project\/\w/.test(name) && !name.includes('deep/')).sort())
})

it('sends a credential that a command names, and asks about one in a directory that it names', () => {
  const files = new ProjectFiles(cwd, [])
  expect(filesOf(files.offerNamed(['.env', 'file-link'], () => false))).toEqual(['.netrc', 'project/.env'])
  expect(files.offerNamed(['deep'], () => false)).toEqual([])
  expect(filesOf(files.offerNamed(['deep'], () => true))).toContain('project/deep/id_rsa')
})
