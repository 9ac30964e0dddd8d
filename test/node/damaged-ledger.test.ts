import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { serveCoordinator, type ServedCoordinator } from '../../src/api/coordinator.ts'
import { CHANNELS, INCARNATION } from '../../src/coordinator/tables.ts'
import { encodeAccount } from '../../src/ledger/accounts.ts'
import { LEDGER_KEYS } from '../../src/ledger/ledger.ts'
import type { Write } from '../../src/model/services.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { openNodeStore } from '../../src/node/data-dir.ts'
import { createLogger } from '../../src/util/logger.ts'
import { SOAK } from '../support/full.ts'

const log = createLogger('silent')

const FAULTS: readonly (readonly [what: string, told: RegExp, change: Write])[] = [
  [
    'an account',
    /account user:local is/,
    {
      key: `${LEDGER_KEYS.account}user:local`,
      value: encodeAccount({
        id: 'user:local',
        debitsPending: 0n,
        debitsPosted: 0n,
        creditsPending: 0n,
        creditsPosted: 7n
      })
    }
  ],
  ['an entry of the journal', /ledger is damaged/, { key: `${LEDGER_KEYS.entry}000000000001`, value: undefined }],
  [
    'a channel',
    /receipts to 12D3KooWx are for 5 units, the ledger has 0/,
    {
      key: CHANNELS.key('12D3KooWx'),
      value: JSON.stringify({ seq: 1, cumulative: '5', hash: '0'.repeat(64), owed: [] })
    }
  ]
]

/** An intact database with an inconsistent ledger, as a bug would write it. Repair cannot fix this. */
describe('a coordinator with an inconsistent ledger', () => {
  let dir: string
  let node: ServedCoordinator | undefined
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-damaged-'))
  })
  afterEach(async () => {
    await node?.close()
    await rm(dir, { recursive: true, force: true })
  })

  const start = async (): Promise<ServedCoordinator> => {
    node = await serveCoordinator({
      dataDir: dir,
      listen: ['/ip4/127.0.0.1/tcp/0'],
      peers: [],
      mdns: false,
      profile: 'local',
      log,
      apiPort: 0,
      openingBalance: '100',
      trusted: []
    })
    return node
  }

  /** Opens the database the way the coordinator does. */
  async function withStore<T>(use: (store: Awaited<ReturnType<typeof openNodeStore>>) => Promise<T>): Promise<T> {
    const store = await openNodeStore(dir, await loadIdentity(dir), log)
    try {
      return await use(store)
    } finally {
      await store.close()
    }
  }

  it.each(SOAK ? FAULTS : FAULTS.slice(0, 1))(
    'refuses to start if %s is wrong, and says that repair would not help',
    async (_, what, change) => {
      await (await start()).close()
      const starts = await withStore(async store => {
        const entries: string[] = []
        for await (const [key] of store.range({ gte: LEDGER_KEYS.entry, lt: `${LEDGER_KEYS.entry}~` }))
          entries.push(key)
        await store.batch([
          change.key.startsWith(LEDGER_KEYS.entry) ? { key: entries[0] ?? '', value: undefined } : change
        ])
        return await INCARNATION.get(store)
      })
      node = undefined
      await expect(start()).rejects.toMatchObject({
        code: 'NS_E_DATA_CORRUPT',
        message: expect.stringMatching(what) as string,
        remedy: expect.stringMatching(
          /ledger verify --data .*A repair would not help.*backup.*--adopt-receipts/
        ) as string
      })
      expect(await withStore(async store => await INCARNATION.get(store)), 'the start was not counted').toBe(starts)
    }
  )
})
