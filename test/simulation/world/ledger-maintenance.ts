import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { LedgerKeeper } from '../../../src/coordinator/io/ledger-keeper.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import type { Turn } from '../../../src/coordinator/turn.ts'
import type { MemoryArchive } from '../../support/archive.ts'
import type { SimulatedProcess } from './process.ts'

type Node = SimulatedProcess<CoordinatorEvent, Turn> & { readonly archive: MemoryArchive }

/** Interval between ledger maintenance rounds, in virtual ms. */
const ROUND_MS = 5000

/** Runs ledger maintenance periodically, one round at a time, like the real node. */
export function maintainLedger(node: Node, state: CoordinatorState): AbortController {
  const keeper = new LedgerKeeper({
    state: state,
    store: node.disk,
    archive: node.archive,
    request: async event => {
      await new Promise<void>((resolve, reject) => {
        node.request(event, refused => {
          if (refused === undefined) resolve()
          else reject(refused)
        })
      })
    },
    pause: async ms => {
      if (ms > 0)
        await new Promise<void>(resolve => {
          node.later(ms, () => {
            node.world.touch()
            resolve()
          })
        })
    }
  })
  const ending = new AbortController()
  const round = (): void => {
    if (ending.signal.aborted) return
    node.world.touch()
    keeper
      .round(ending.signal)
      .then(
        () => {
          node.world.stats.count('rounds over the ledger')
        },
        (error: unknown) => {
          if (!ending.signal.aborted && node.disk.state !== 'full' && node.disk.state !== 'fsync')
            node.world.fail(error)
        }
      )
      .finally(() => {
        node.later(ROUND_MS, round)
      })
  }
  round()
  return ending
}
