import { cp, mkdtemp, rename, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../src/coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { LedgerKeeper } from '../../src/coordinator/io/ledger-keeper.ts'
import { loadCoordinator } from '../../src/coordinator/restore.ts'
import type { CoordinatorState } from '../../src/coordinator/state.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { MINT, userAccount } from '../../src/ledger/accounts.ts'
import { checkJournal } from '../../src/ledger/check-journal.ts'
import { balancesHash } from '../../src/ledger/checkpoint.ts'
import { journalLines } from '../../src/ledger/journal-lines.ts'
import { LEDGER_KEYS } from '../../src/ledger/ledger.ts'
import type { JournalArchive } from '../../src/model/services.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { archiveDirs, checkArchive, openJournalArchive, repairArchive } from '../../src/storage/journal-archive.ts'
import { repairFromMirror } from '../../src/storage/repair.ts'
import { checkedValue, withChecksum } from '../../src/storage/stamps.ts'
import { SeededRandom } from '../simulation/random.ts'
import { SOAK, TEST_SEED } from '../support/full.ts'
import { namedSigner } from '../support/signer.ts'
import { damage } from './damage.ts'

const MUTATIONS = SOAK ? 1000 : 5
const ENTRIES = 230
const CONFIG = {
  trusted: new Set<string>(),
  user: 'local',
  defaultBudget: 0n,
  leaseTtlMs: 10_000,
  platforms: [],
  checkpointEvery: 40
}
const signer = namedSigner('self')

/** A coordinator's ledger, opened as at startup. */
interface Opened {
  readonly state: CoordinatorState
  readonly archive: JournalArchive
  readonly turn: (act: (turn: Turn) => void) => Promise<void>
  readonly keep: () => Promise<void>
  /** Replays the whole journal and returns its head, balances hash and entry count. */
  readonly told: () => Promise<unknown>
  readonly close: () => Promise<void>
}

async function openLedger(dir: string, notes: string[] = []): Promise<Opened> {
  const log = (message: string): void => {
    notes.push(message)
  }
  const store = await openDurableStore({
    dir: join(dir, 'state'),
    mirrorDir: join(dir, 'mirror'),
    snapshotBytes: 40_000,
    log,
    sign: async bytes => ({ peer: 'self', signature: Buffer.from(signer.sign(bytes)).toString('hex') })
  })
  try {
    const archive = await openJournalArchive(archiveDirs(dir), log)
    const state = await loadCoordinator(store, { signer, bootId: '0'.repeat(32) }, CONFIG, 0)
    const turn: Opened['turn'] = async act => {
      const made = new Turn(state, 1)
      act(made)
      finishCoordinatorTurn(made)
      await store.batch(made.writes())
    }
    const request = async (event: CoordinatorEvent): Promise<void> => {
      await turn(made => {
        handleCoordinatorEvent(made, event)
      })
    }
    const keeper = new LedgerKeeper({ state, store, archive, request, pause: () => Promise.resolve() })
    return {
      state,
      archive,
      turn,
      keep: async () => {
        await keeper.round(new AbortController().signal)
      },
      told: async () => {
        const { entries, from, head, accounts, holds } = await checkJournal(journalLines(store, archive), signer)
        expect(balancesHash(accounts.values(), holds.values())).toBe(
          balancesHash(state.ledger.accounts(), state.ledger.holds())
        )
        return { entries, from, head, stored: state.ledger.head, root: balancesHash(accounts.values(), holds.values()) }
      },
      close: async () => {
        await store.close()
      }
    }
  } catch (error) {
    await store.close()
    throw error
  }
}

describe("a coordinator's persisted ledger", () => {
  let dir: string
  let good: string
  let expected: unknown
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-kept-ledger-'))
    good = join(dir, 'good')
    const ledger = await openLedger(good)
    for (let i = 0; i < ENTRIES; i++) {
      await ledger.turn(turn => {
        if (i % 5 === 0)
          turn.book({
            key: `give${i}`,
            transfers: [{ kind: 'direct', debit: MINT, credit: userAccount(`u${i % 3}`), amount: 1000n, ref: {} }]
          })
        else
          turn.book({
            key: `move${i}`,
            transfers:
              i % 5 === 3
                ? [{ kind: 'post', holdId: `h${i - 2}`, ref: {} }]
                : [
                    {
                      kind: 'hold',
                      holdId: `h${i}`,
                      debit: userAccount(`u${(i - (i % 5)) % 3}`),
                      credit: userAccount('x'),
                      amount: BigInt(i),
                      ref: {}
                    }
                  ]
          })
      })
      if (i % 50 === 49) await ledger.keep()
    }
    await ledger.keep()
    expected = await ledger.told()
    expect(expected).toMatchObject({ entries: ENTRIES, from: 1 })
    expect(ledger.state.ledger.pruned.seq).toBe(160)
    await ledger.close()
    expect((await checkArchive(archiveDirs(good))).files).toBeGreaterThan(2)
  })
  afterEach(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  const copied = async (): Promise<string> => {
    const work = join(dir, 'work')
    await rm(work, { recursive: true, force: true })
    await cp(good, work, { recursive: true })
    return work
  }

  const repaired = async (work: string): Promise<void> => {
    await repairFromMirror(join(work, 'state'), join(work, 'mirror'), () => undefined)
    await repairArchive(archiveDirs(work), () => undefined)
  }

  it(`survives or repairs ${MUTATIONS} random single-file corruptions`, async () => {
    const seed = TEST_SEED
    if (SOAK) console.log(`seed ${seed} (NIGHTSHIFT_SEED replays it)`)
    const random = new SeededRandom(seed)
    const tally = { harmless: 0, healed: 0, repaired: 0, archive: 0 }
    // a few corruptions can all be harmless
    const isCovered = () => tally.repaired + tally.archive > 0
    for (let i = 0; i < MUTATIONS || (!isCovered() && i < 10 * MUTATIONS); i++) {
      const work = await copied()
      const what = await damage(work, ['state', 'mirror', 'archive', 'mirror/archive'], () => random.fraction())
      const notes: string[] = []
      const opened = await openLedger(work, notes).catch((error: unknown) => error as { code?: string })
      let ledger: Opened
      if ('code' in opened) {
        expect(opened.code, what).toMatch(/NS_E_DATA_CORRUPT|NS_E_CONFIG/)
        await repaired(work)
        ledger = await openLedger(work)
        tally.repaired++
      } else {
        ledger = opened as Opened
        if (notes.length > 0) tally.healed++
        else tally.harmless++
      }
      expect(await ledger.told(), what).toEqual(expected)
      if ((await checkArchive(archiveDirs(work))).damages.length > 0) {
        tally.archive++
        await repairArchive(archiveDirs(work), () => undefined)
      }
      expect((await checkArchive(archiveDirs(work))).damages, what).toEqual([])
      await ledger.turn(turn => {
        turn.book({
          key: 'after',
          transfers: [{ kind: 'direct', debit: MINT, credit: userAccount('u0'), amount: 1n, ref: {} }]
        })
      })
      await ledger.close()
    }
    if (SOAK) console.log(JSON.stringify(tally))
    expect(isCovered()).toBe(true)
  })

  it('detects missing, changed or swapped records that have valid checksums', async () => {
    const changes: [string, (level: Level<string, string>, keys: readonly string[]) => Promise<void>][] = [
      [
        'an entry is gone',
        async (level, keys) => {
          await level.del(keys.filter(key => key.startsWith(LEDGER_KEYS.entry))[10] ?? '')
        }
      ],
      [
        'the first entry is gone',
        async (level, keys) => {
          await level.del(keys.filter(key => key.startsWith(LEDGER_KEYS.entry))[0] ?? '')
        }
      ],
      [
        'two entries are swapped',
        async (level, keys) => {
          const [one = '', two = ''] = keys.filter(key => key.startsWith(LEDGER_KEYS.entry)).slice(20, 22)
          const [first, second] = [
            checkedValue(one, (await level.get(one)) ?? ''),
            checkedValue(two, (await level.get(two)) ?? '')
          ]
          await level.put(one, withChecksum(one, second))
          await level.put(two, withChecksum(two, first))
        }
      ],
      [
        'a balance is another',
        async level => {
          const key = `${LEDGER_KEYS.account}${userAccount('u0')}`
          await level.put(
            key,
            withChecksum(key, checkedValue(key, (await level.get(key)) ?? '').replace(/"(\d+)"\]$/, '"1$1"]'))
          )
        }
      ],
      [
        'a hold is gone',
        async (level, keys) => {
          await level.del(keys.find(key => key.startsWith(LEDGER_KEYS.hold)) ?? '')
        }
      ],
      [
        'the last checkpoint has other balances',
        async (level, keys) => {
          const key = keys.filter(candidate => candidate.startsWith(LEDGER_KEYS.checkpoint)).at(-1) ?? ''
          await level.put(
            key,
            withChecksum(
              key,
              checkedValue(key, (await level.get(key)) ?? '')
                .replace(/"balancesHash":"[0-9a-f]/, '"balancesHash":"x')
                .replace('x', '0')
            )
          )
        }
      ],
      [
        'checkpoints are gone',
        async (level, keys) => {
          for (const key of keys.filter(candidate => candidate.startsWith(LEDGER_KEYS.checkpoint))) await level.del(key)
        }
      ],
      [
        'it forgot what was pruned',
        async level => {
          await level.del(LEDGER_KEYS.pruned)
        }
      ]
    ]
    for (const [what, change] of changes) {
      const work = await copied()
      const level = new Level<string, string>(join(work, 'state'))
      await change(level, await level.keys().all())
      await level.close()
      await expect(openLedger(work), what).rejects.toMatchObject({
        code: 'NS_E_DATA_CORRUPT',
        remedy: expect.stringMatching(/repair/) as string
      })
      await repaired(work)
      const ledger = await openLedger(work)
      expect(await ledger.told(), what).toEqual(expected)
      await ledger.close()
    }
  })

  it('resumes from a backup older than its archive', async () => {
    const work = await copied()
    const ledger = await openLedger(work)
    for (let i = 0; i < 100; i++)
      await ledger.turn(turn => {
        turn.book({
          key: `later${i}`,
          transfers: [{ kind: 'direct', debit: MINT, credit: userAccount('u1'), amount: 1n, ref: {} }]
        })
      })
    await ledger.keep()
    expect(ledger.state.ledger.pruned.seq).toBeGreaterThan(160)
    await ledger.close()
    await rename(join(work, 'mirror', 'archive'), join(work, 'kept'))
    for (const part of ['state', 'mirror']) {
      await rm(join(work, part), { recursive: true })
      await cp(join(good, part), join(work, part), { recursive: true, filter: path => !path.includes('archive') })
    }
    await rename(join(work, 'kept'), join(work, 'mirror', 'archive'))
    const again = await openLedger(work)
    expect(await again.told()).toEqual(expected)
    for (let i = 0; i < 100; i++)
      await again.turn(turn => {
        turn.book({
          key: `other${i}`,
          transfers: [{ kind: 'direct', debit: MINT, credit: userAccount('u2'), amount: 2n, ref: {} }]
        })
      })
    await again.keep()
    expect(await again.told()).toMatchObject({ from: 1, entries: ENTRIES + 100 })
    await again.close()
  })
})
