import { checkJournal } from '../../../src/ledger/check-journal.ts'
import { balancesHash } from '../../../src/ledger/checkpoint.ts'
import { journalLines } from '../../../src/ledger/journal-lines.ts'
import type { SimulatedCoordinator } from './coordinator.ts'
import { simulatedSigner } from './signer.ts'
import { must } from './violation.ts'

/** Checks that the archived and stored journal form one complete chain that replays to the balances in memory. */
export async function auditJournal({ name, state, disk, archive, world }: SimulatedCoordinator): Promise<void> {
  if (state === undefined) return
  const replayed = await checkJournal(journalLines(disk, archive), simulatedSigner(name)).catch(
    (error: unknown) => error as Error
  )
  must(!(replayed instanceof Error), 'I6 the journal is whole', () => `${name}: ${(replayed as Error).message}`)
  if (replayed instanceof Error) return
  const { ledger } = state
  must(
    replayed.head.hash === ledger.head.hash &&
      balancesHash(replayed.accounts.values(), replayed.holds.values()) ===
        balancesHash(ledger.accounts(), ledger.holds()),
    'balances are what the journal comes to',
    () => `${name}: the journal ends with entry ${replayed.head.seq}, the ledger with ${ledger.head.seq}`
  )
  world.stats.count('checkpoints', replayed.checkpoints)
  world.stats.count('entries archived', ledger.pruned.seq)
}
