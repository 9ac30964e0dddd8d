// Has a release write data directories and exports, and packs them as fixtures/COMMIT.tar.br. Run it once per release:
//
//     node test/upgrade/make-fixture.ts COMMIT [BUILT_CHECKOUT]
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { brotliCompressSync } from 'node:zlib'
import { DATA_FORMAT } from '../../src/kernel/migrations/formats.ts'
import { until } from '../support/command.ts'
import { launch, type StartedNode } from '../support/nodes.ts'
import { LINE_BY_LINE, numberedLines, writeCopyApp } from './copy-app.ts'
import { builtRelease, cliOf, environmentIn, exec, mainOf, RELEASES, ROOT } from './releases.ts'
import { storedFields } from './stored-records.ts'

/** What the release itself said about its data. Each job's input is in `NAME.txt`. */
export interface Expected {
  /** by data directory */
  readonly peers: Readonly<Record<string, string>>
  readonly jobs: Readonly<Record<'finished' | 'failed' | 'unfinished', string>>
  /** JSON by command line */
  readonly answers: Readonly<Record<string, any>>
  /** of the user `ada`, from format 2 on */
  readonly apiKey?: string
}

const [commit = '', built] = process.argv.slice(2)
const format: number | undefined = RELEASES.find(release => release.commit === commit)?.format
if (format === undefined) throw new Error(`add ${commit} to releases.ts first`)

const scratch = await mkdtemp(join(tmpdir(), 'nightshift-fixture-'))
const dir = join(scratch, 'fixture')
const release = built ?? (await builtRelease(commit))
const cli = cliOf(release, dir)
const running: StartedNode[] = []
const peers: Record<string, string> = {}
const answers: Record<string, unknown> = {}
const TIMEOUT_MS = 180_000

async function start(role: 'coordinator' | 'worker', name: string, ...args: string[]): Promise<StartedNode> {
  const local = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--no-containers', '--no-dht']
  const node = await launch(
    [],
    role,
    join(dir, name),
    [...local, ...args],
    environmentIn(join(dir, 'home')),
    mainOf(release)
  )
  running.push(node)
  peers[name] = node.peerId
  return node
}

async function startWorker(name: string, coordinator: StartedNode, ...args: string[]): Promise<StartedNode> {
  const named = format === 1 ? [] : ['--name', name]
  // little credit, so that chunks are paid while their job runs
  return await start(
    'worker',
    name,
    '--peer',
    coordinator.addresses[0] ?? '',
    '--slots',
    '1',
    '--credit-limit',
    '0.01',
    ...named,
    ...args
  )
}

async function submit(name: string, input: string, options = '--data coordinator'): Promise<string> {
  await writeFile(join(dir, `${name}.txt`), input)
  const answer = await cli(
    `job run --app ./copy ${LINE_BY_LINE} --name ${name} --input ${name}.txt --detach ${options}`
  )
  return (answer.job ?? answer).id as string
}

async function untilReceipt(id: string, data = 'coordinator'): Promise<void> {
  await until(
    async () => JSON.stringify(await cli(`job describe ${id} --data ${data}`)).includes('"receipt"'),
    TIMEOUT_MS
  )
}

async function record(...lines: string[]): Promise<void> {
  for (const line of lines) answers[line] = await cli(line)
}

async function killAll(): Promise<void> {
  await Promise.all(running.splice(0).map(async node => await node.stop('SIGKILL')))
}

/** `bank` owns worker-1 and nets with the coordinator, which owns worker-4. It also redeems for worker-2. */
async function useBank(coordinator: StartedNode, bank: StartedNode): Promise<void> {
  await startWorker('worker-4', bank, '--owner', coordinator.peerId)
  await untilReceipt(await submit('netted', numberedLines('netted', 3), '--data bank --replicas 1'), 'bank')
  await cli(`wallet deposit ${coordinator.peerId} 5 --data bank`)
  await cli('wallet redeem worker-2 --out redemption.json --data bank')
  await cli('wallet redeemed redemption.json --data coordinator')
  await cli(`wallet net propose ${bank.peerId} --worker worker-4 --out proposal.json --data coordinator`)
  await cli('wallet net accept proposal.json --out netting.json --data bank')
  await cli('wallet net finish netting.json --data coordinator')
}

async function addUsers(): Promise<string> {
  await writeFile(join(dir, 'secret.txt'), 'fixture-password')
  await writeFile(join(dir, 'template.json'), JSON.stringify({ id: 'copy-lines', app: 'copy', partitioner: 'lines' }))
  for (const line of [
    'user add ada --name Ada --monthly-limit 50',
    'wallet topup 7 --user ada',
    'wallet coupon new 3',
    'wallet rate 0.02 --currency USD',
    'secret set login --type http --access-key ada --secret-key-file secret.txt',
    'template push ./template.json'
  ])
    await cli(`${line} --data coordinator`)
  const { key } = await cli('key create laptop --user ada --data coordinator')
  await record(...['secret list', 'template list', 'wallet coupon list'].map(line => `${line} --data coordinator`))
  return key as string
}

async function write(): Promise<Expected> {
  await writeCopyApp(join(dir, 'copy'))
  const coordinator = await start('coordinator', 'coordinator')
  const bank = format === 1 ? await start('coordinator', 'bank') : undefined
  await startWorker('worker-1', coordinator, ...(bank === undefined ? [] : ['--owner', bank.peerId]))
  await startWorker('worker-2', coordinator)
  await startWorker('worker-3', coordinator, ...(format === 1 ? ['--lie'] : []))
  await cli('app push ./copy --no-self-test --data coordinator')

  // enough chunks for audited batches, and enough bytes for an output that is stored as a file
  const finished = await submit('finished', numberedLines('finished '.repeat(40), 70))
  await untilReceipt(finished)
  await cli(`job get ${finished} --out finished --data coordinator`)
  await cli('ledger checkpoint --out checkpoint.json --data coordinator')
  await cli('node pause --data worker-3')
  await cli('config set inUse.cpu 25 --data worker-3')
  const failed = await submit('failed', 'good\n!bad\n')
  await untilReceipt(failed)
  if (bank !== undefined) await useBank(coordinator, bank)
  const apiKey = format === 1 ? undefined : await addUsers()
  await cli('ledger export --out journal.ndjson --data coordinator')
  await cli('ledger export --since-checkpoint --out journal-tail.ndjson --data coordinator')
  await record(`job describe ${finished} --data coordinator`, `job describe ${failed} --data coordinator`)

  // frozen until the id is known, then killed with attempts in every state
  const workers = running.filter(node => node !== coordinator)
  for (const node of workers) node.process.kill('SIGSTOP')
  const unfinished = await submit('unfinished', numberedLines('unfinished', 120))
  for (const node of workers) node.process.kill('SIGCONT')
  const log = join(dir, `coordinator/logs/${unfinished}.ndjson`)
  await until(async () => (await readFile(log, 'utf8').catch(() => '')).includes('unfinished 70'), TIMEOUT_MS)
  await killAll()

  await start('coordinator', 'coordinator')
  await record('wallet balance --data coordinator')
  await killAll()
  await cli('receipt export --out worker-receipt.json --data worker-1')
  await record('ledger verify --data coordinator', 'ledger verify --data worker-1')
  return { peers, jobs: { finished, failed, unfinished }, answers, apiKey }
}

try {
  await mkdir(dir, { mode: 0o700 })
  await writeFile(join(dir, 'expected.json'), JSON.stringify(await write(), undefined, 2))
  // these describe the machine and its processes
  const excluded = ['home', 'api.json', 'machine.json', 'LOG', 'LOG.old'].map(name => `--exclude=${name}`)
  await exec('tar', ['-cf', `${dir}.tar`, ...excluded, '-C', dir, '.'])
  await writeFile(
    join(ROOT, `test/upgrade/fixtures/${commit}.tar.br`),
    brotliCompressSync(await readFile(`${dir}.tar`))
  )
  if (format === DATA_FORMAT)
    await writeFile(join(ROOT, 'test/upgrade/fixtures/stored-fields.txt'), `${storedFields().join('\n')}\n`)
} finally {
  await killAll()
  await rm(scratch, { recursive: true, force: true })
}
