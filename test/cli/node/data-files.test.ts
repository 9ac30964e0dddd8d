import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { runCommand } from '../../../src/cli/program.ts'
import { loadCoordinator } from '../../../src/coordinator/restore.ts'
import { loadIdentity } from '../../../src/network/identity.ts'
import { openNodeStore } from '../../../src/node/data-dir.ts'
import { nodeSigner } from '../../../src/protocol/signing.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { newCoordinatorReputation } from '../../../src/verification/coordinator-reputation.ts'
import { LAST_OFFER_SEQ } from '../../../src/worker/bidding.ts'
import { captureStream } from '../../support/heard.ts'

const silent = createLogger('silent')

describe("reading a node's files", () => {
  let dir: string
  let printed: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-stored-'))
    printed = ''
    captureStream('stderr', text => {
      printed += text
    })
    captureStream('stdout', text => {
      printed += text
    })
  })

  afterEach(async () => {
    vi.restoreAllMocks()
    await rm(dir, { recursive: true, force: true })
  })

  async function run(...args: readonly string[]): Promise<number> {
    return await runCommand(['node', 'nightshift', ...args])
  }

  it('reports a truncated wallet as corrupt', async () => {
    await writeFile(join(dir, 'wallet.json'), '{"coordinators": [')
    expect(await run('wallet', 'peers', '--data', dir)).toBe(1)
    expect(printed).toMatch(/NS_E_DATA_CORRUPT.*wallet\.json/)
    expect(printed).toContain('what to do')
  })

  it("shows a worker's earnings per coordinator", async () => {
    const account = {
      coordinator: '12D3KooWcoordinator',
      connected: true,
      earned: '0.002777778',
      receipted: '0.002',
      seq: 1,
      exposure: '0.000777778',
      leased: '0',
      limit: '1',
      lost: '0',
      reputation: newCoordinatorReputation()
    }
    await writeFile(join(dir, 'wallet.json'), JSON.stringify({ coordinators: [account] }))
    expect(await run('wallet', 'balance', '--data', dir)).toBe(0)
    expect(printed).toMatch(/rdinator +0\.0028 BYC +0\.002 BYC +0\.00078 BYC/)
  })

  it.each([
    ['{"url"'],
    ['{"url": "http://127.0.0.1:1"}'],
    ['{"url": "nowhere", "token": "t"}'],
    ['{"url": "http://127.0.0.1:1", "token": "se\\ncret"}']
  ])('reports the endpoint file %s as corrupt', async text => {
    await writeFile(join(dir, 'api.json'), text)
    expect(await run('status', '--data', dir)).toBe(1)
    expect(printed).toMatch(/NS_E_DATA_CORRUPT.*api\.json/)
    expect(printed).not.toContain('cret')
  })

  it.each([['null'], ['[]'], ['5'], ['{"seq":1}'], ['{']])('rejects a journal with the line %s', async text => {
    await writeFile(join(dir, 'journal'), `${text}\n`)
    expect(await run('ledger', 'verify', join(dir, 'journal'))).toBe(4)
    expect(printed).toContain('is not a valid journal')
  })

  it.each([
    ["a worker's", true],
    ["a coordinator's", false]
  ])('recognizes %s data by its database, not its wallet file', async (_, isWorkers) => {
    const identity = await loadIdentity(dir)
    const signer = nodeSigner(identity.peerId, identity.privateKey.raw)
    const store = await openNodeStore(dir, identity, silent)
    if (isWorkers) await store.batch([LAST_OFFER_SEQ.put(1)])
    else
      await loadCoordinator(
        store,
        { signer, bootId: '0'.repeat(32) },
        { trusted: new Set(), user: 'local', defaultBudget: 1n, leaseTtlMs: 10_000, platforms: [], numericClass: '' },
        0
      )
    await store.close()
    if (!isWorkers) await writeFile(join(dir, 'wallet.json'), JSON.stringify({ worker: 'w', coordinators: [] }))
    expect(await run('ledger', 'verify', '--data', dir)).toBe(0)
    expect(printed).toMatch(isWorkers ? /receipts: intact, \S+ BYC of 0 coordinators/ : /journal: {2}intact, 0 entries/)
  })
})
