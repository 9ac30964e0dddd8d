import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Turn } from '../../src/coordinator/turn.ts'
import { type Account, encodeAccount, userAccount } from '../../src/ledger/accounts.ts'
import { EMPTY_LEDGER, Ledger, LEDGER_KEYS } from '../../src/ledger/ledger.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { startCoordinator } from '../../src/node/coordinator-node.ts'
import { openNodeStore } from '../../src/node/data-dir.ts'
import { createLogger } from '../../src/util/logger.ts'

describe('the ledger of a running coordinator', () => {
  let dir: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-running-ledger-'))
  })
  afterEach(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  it('halts on a memory/disk mismatch and leaves stored balances unchanged', async () => {
    const log = createLogger('silent')
    let ledger = new Ledger(EMPTY_LEDGER)
    const node = await startCoordinator({
      dataDir: dir,
      listen: ['/ip4/127.0.0.1/tcp/0'],
      peers: [],
      mdns: false,
      profile: 'local',
      openingBalance: '1',
      trusted: [],
      log,
      onTurn: (_, turn) => {
        ;({ ledger } = (turn as Turn).state)
      }
    })
    await node.service.coordinator.ledger.takeCheckpoint()
    const user = ledger.account(userAccount('local'))
    try {
      expect(ledger.checkpoint).toMatchObject({ seq: 1, peer: node.peerId })
      // Simulate a bit flip in memory.
      ;(ledger.view.accounts as Map<string, Account>).set(user.id, { ...user, creditsPosted: user.creditsPosted + 64n })
      await node.service.coordinator.ledger.takeCheckpoint()
      expect(await node.failed).toMatchObject({
        code: 'NS_E_LEDGER',
        message: expect.stringMatching(/account user:local has creditsPosted/) as string
      })
      await expect(node.service.coordinator.ledger.takeCheckpoint()).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
    } finally {
      await node.close()
    }
    const store = await openNodeStore(dir, await loadIdentity(dir), log)
    expect(await store.get(LEDGER_KEYS.account + user.id)).toBe(encodeAccount(user))
    await store.close()
  })
})
