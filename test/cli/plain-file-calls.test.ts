import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { PROGRAM_FOLDER } from '../../src/util/program-files.ts'

/** The code that gets paths from users. */
const NEAR_USERS = /^(cli\/|blocks\/|sources\/|api\/client\/|images\/recipes\/(recipe|models)\.).*ts$/
/** These read no content and change nothing. */
const ONLY_LOOKS = /^(type .*|constants|(access|exists|l?stat|readdir|realpath|close)(Sync)?)$/

/**
 * Node's own functions follow the links of other users. For a path that a user names, take those of `util/files`:
 * `fileBytes`, `fileText`, `saveNamed`, `addFile`, `makeFolders`, `removeFile`, `withHeldFolder`.
 */
const ALLOWED: Readonly<Record<string, string>> = {
  // within `withHeldFolder`, or on an open file
  'api/client/lent-file.ts': 'link symlink',
  'cli/job/job-wait.ts': 'mkdir',
  'cli/job/result-folder.ts': 'open rename rmdir',
  'cli/job/result-record.ts': 'writeFile',
  'cli/main.ts': 'fstatSync writeFileSync',
  'cli/map/collector.ts': 'appendFileSync fstatSync',
  'cli/map/output-files.ts': 'rename',
  'cli/template.ts': 'open',
  // in a new temporary folder
  'blocks/block-archive.ts': 'mkdir mkdtemp writeFile',
  'cli/app/app-determinism.ts': 'mkdtemp',
  'cli/app/app-test.ts': 'mkdtemp rm',
  'cli/app/block-sandbox.ts': 'mkdtemp',
  'cli/receipt/receipt-rerun.ts': 'createWriteStream mkdtemp rm',
  'sources/input-files.ts': 'mkdtemp open rmdir writeFile',
  // among the program's own files, data, settings and cache
  'cli/access/login.ts': 'mkdir',
  'cli/cluster-chaos.ts': 'createWriteStream rm',
  'cli/consent.ts': 'openSync',
  'cli/trusted-folders.ts': 'mkdir readFile',
  'cli/example/example-folder.ts': 'cp readFile rename rm writeFile',
  'cli/example/example-run.ts': 'cp rm writeFile',
  'cli/map/record.ts': 'appendFileSync mkdir writeFile',
  'cli/open.ts': 'mkdir',
  'cli/service/service-node.ts': 'readFile',
  'cli/service/service.ts': 'mkdir',
  'images/recipes/models.ts': 'chmod mkdir symlink writeFile',
  // a new file or folder, under a name that the program chooses
  'cli/doctor/doctor-machine.ts': 'open',
  'cli/example/example.ts': 'mkdir',
  // only a certificate with its key is taken, and the key goes to nobody
  'cli/node/remote-api.ts': 'readFile'
}

it('commands read and write without a check of links only where that is known to do no harm', async () => {
  const src = join(PROGRAM_FOLDER, 'src')
  const found: Record<string, string> = {}
  for (const path of (await readdir(src, { recursive: true })).filter(path => NEAR_USERS.test(path))) {
    const imports = (await readFile(join(src, path), 'utf8')).matchAll(/^import (?!type )([^']+) from 'node:fs/gm)
    const names = [...imports].flatMap(([, list = '']) => list.split(/[{},]/).map(name => name.trim()))
    const plain = names.filter(name => name !== '' && !ONLY_LOOKS.test(name))
    if (plain.length > 0) found[path] = plain.sort().join(' ')
  }
  expect(found).toEqual(ALLOWED)
})

it('no single file is removed by `rm`, which empties the folder behind a link that it may not remove', async () => {
  const src = join(PROGRAM_FOLDER, 'src')
  const found: string[] = []
  for (const path of (await readdir(src, { recursive: true })).filter(path => path.endsWith('.ts')))
    for (const line of (await readFile(join(src, path), 'utf8')).split('\n'))
      if (/\brm(Sync)?[()]/.test(line) && !line.includes('recursive: true')) found.push(`${path}: ${line.trim()}`)
  expect(found).toEqual([])
})
