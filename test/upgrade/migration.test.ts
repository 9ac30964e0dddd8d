import { createHash } from 'node:crypto'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { checkReceiptFile } from '../../src/sdk/receipts/check.ts'
import { DATA_FORMAT, migrationBatches } from '../../src/kernel/migrations/formats.ts'
import { checkJournal } from '../../src/ledger/check-journal.ts'
import { incarnationIsValid } from '../../src/ledger/incarnation.ts'
import { openBalancesLine } from '../../src/ledger/journal-lines.ts'
import { loadLedger, sourceOf } from '../../src/ledger/stored-ledger.ts'
import { parseByc } from '../../src/model/bytechip.ts'
import { DEFAULT_PRICES } from '../../src/model/owner-rules.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { openNodeStore } from '../../src/node/data-dir.ts'
import { verifySignature } from '../../src/protocol/signing.ts'
import { createLogger } from '../../src/util/logger.ts'
import { loadRecords } from '../../src/worker/billing/coordinator-records.ts'
import { rulesOf } from '../../src/worker/owner/settings.ts'
import { clampToPriceRules } from '../../src/worker/price-rules.ts'
import { NODES, unpackFixture } from './fixture.ts'
import { cliOf, RELEASES, ROOT } from './releases.ts'
import { readRecords, schemaViolations } from './stored-records.ts'

const verifier = { verify: verifySignature }

async function open(dataDir: string): Promise<Map<string, string>> {
  const store = await openNodeStore(dataDir, await loadIdentity(dataDir), createLogger('silent', {}))
  await store.close()
  return await readRecords(join(dataDir, 'state'))
}

/** Applies up to `limit` batches of one record each. */
async function migrate(before: ReadonlyMap<string, string>, limit = Infinity): Promise<Map<string, string>> {
  const records = new Map(before)
  for await (const batch of migrationBatches(sourceOf(records), 1)) {
    if (limit-- === 0) break
    for (const { key, value } of batch) {
      if (value === undefined) records.delete(key)
      else records.set(key, value)
    }
  }
  return records
}

const sorted = (records: ReadonlyMap<string, string>): string[] => [...records].map(entry => entry.join(' ')).sort()

describe.each(RELEASES)('data of release $commit', ({ commit, format }) => {
  it('is backed up, and migrates to records that match the schemas', async () => {
    const { dir } = await unpackFixture(commit)
    for (const node of NODES) {
      const before = await readRecords(join(dir, node, 'state'))
      const after = await open(join(dir, node))
      expect.soft(schemaViolations(after), node).toEqual([])
      expect(after.size).toBeGreaterThanOrEqual(before.size)
      expect(await readFile(join(dir, node, 'format-version'), 'utf8')).toBe(`${DATA_FORMAT}\n`)
      const kept = format < DATA_FORMAT ? await readRecords(join(dir, node, `state.backup-format-${format}`)) : after
      expect(sorted(kept)).toEqual(sorted(before))
    }
  })

  it('has a ledger and payment receipts whose signatures still hold', async () => {
    const { dir, expected } = await unpackFixture(commit)
    // one that was paid at least twice
    const name = commit === 'c6b7012e' ? 'worker-3' : 'worker-1'
    const { coordinator = '', [name]: worker = '' } = expected.peers
    const ledger = await loadLedger(sourceOf(await open(join(dir, 'coordinator'))), { self: coordinator, ...verifier })
    expect(ledger.head.hash).toBe(expected.answers['ledger verify --data coordinator'].journal.head)
    const record = (await loadRecords(worker, verifier, sourceOf(await open(join(dir, name))))).get(coordinator)
    const [previous, last] = record?.channel.kept.slice(-2) ?? []
    expect(last?.receipt).toMatchObject({ prevHash: previous?.hash })
    expect(record?.agreedStart && incarnationIsValid(coordinator, record.agreedStart, verifier)).toBe(true)
  })

  it('has exports that verify, unless they were changed', async () => {
    const { dir } = await unpackFixture(commit)
    const read = async (name: string): Promise<string> => (await readFile(join(dir, name), 'utf8')).trimEnd()
    const known = openBalancesLine(JSON.parse(await read('checkpoint.json')), verifier)
    const whole = await checkJournal((await read('journal.ndjson')).split('\n'), verifier, known)
    const tail = await read('journal-tail.ndjson')
    expect((await checkJournal(tail.split('\n'), verifier)).head).toEqual(whole.head)
    for (const changed of [tail.replace('"mint","0"', '"mint","1"'), tail.replace('"at":', '"at":1')])
      await expect(checkJournal(changed.split('\n'), verifier)).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
    for (const name of ['finished/receipt.json', 'worker-receipt.json']) {
      const problems = async () => (await checkReceiptFile(join(dir, name), verifier)).problems.named
      expect(await problems()).toEqual([])
      await writeFile(join(dir, name), `${(await read(name)).replace(/"(createdAt|at)":/, '$&1')}\n`)
      expect(await problems()).toMatchObject([{ where: 'signature' }])
    }
  })
})

it('reaches the same records wherever a migration is interrupted', async () => {
  const { dir } = await unpackFixture('7e27023')
  for (const node of ['coordinator', 'worker-1']) {
    const before = await readRecords(join(dir, node, 'state'))
    const whole = await migrate(before)
    for (let batches = 1; batches < before.size; batches *= 2)
      expect(sorted(await migrate(await migrate(before, batches)))).toEqual(sorted(whole))
    expect(sorted(await migrate(new Map(whole).set('format', '1')))).toEqual(sorted(whole))
  }
})

it('keeps the higher counter where both earlier releases have run', async () => {
  for (const [first, second] of [
    ['7', '2'],
    ['2', '7']
  ] as const) {
    const records = await migrate(
      new Map<string, string>().set('coordinator/incarnation', first).set('incarnation', second)
    )
    expect(records.get('incarnation')).toBe('7')
  }
})

it('keeps the price bounds of the first release per chunk', async () => {
  const data = join((await unpackFixture('7e27023')).dir, 'worker-3')
  await writeFile(join(data, 'owner.json'), JSON.stringify({ diskGib: 0.01, price: { minimum: 0.5, maximum: 2 } }))
  await open(data)
  const { price } = rulesOf(JSON.parse(await readFile(join(data, 'owner.json'), 'utf8')))
  const bids = ['0.1', '9'].map(byc => clampToPriceRules({ ...DEFAULT_PRICES, ...price }, parseByc(byc), 1000))
  expect(bids).toEqual([parseByc('0.5'), parseByc('2')])
})

it('refuses a newer format without touching a file', async () => {
  const { dir } = await unpackFixture('2ca80cbd')
  const data = join(dir, 'coordinator')
  await writeFile(join(data, 'format-version'), `${DATA_FORMAT + 1}\n`)
  const fingerprint = async (): Promise<string> => {
    const hash = createHash('sha256')
    for (const entry of await readdir(data, { recursive: true, withFileTypes: true }))
      hash.update(entry.name).update(entry.isFile() ? await readFile(join(entry.parentPath, entry.name)) : '')
    return hash.digest('hex')
  }
  const before = await fingerprint()
  const local = '--listen /ip4/127.0.0.1/tcp/0 --no-mdns'
  for (const command of [`coordinator ${local}`, `worker ${local}`, 'ledger repair --yes'])
    await expect(cliOf(ROOT, dir)(`${command} --data coordinator`)).rejects.toThrow('NS_E_DATA_TOO_NEW')
  expect(await fingerprint()).toBe(before)
})
