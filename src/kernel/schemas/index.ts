import { BANK_SCHEMAS } from './bank.ts'
import { COORDINATOR_SCHEMAS } from './coordinator.ts'
import { number, marker } from './fields.ts'
import { JOB_SCHEMAS } from './jobs.ts'
import { SERVICE_SCHEMAS } from './service.ts'
import { WORKER_SCHEMAS } from './worker.ts'

/**
 * The JSON of every database record, by the first segment of its key. The ledger is not listed: its text is written
 * field by field, hashed and signed (ledger/journal-entry.ts).
 *
 * Adding a collection, an optional field or an enum value needs no migration. Any other change does: see
 * migrations/formats.ts.
 */
export const SCHEMAS = {
  format: number,
  migrating: marker,
  ...JOB_SCHEMAS,
  ...COORDINATOR_SCHEMAS,
  ...SERVICE_SCHEMAS,
  ...WORKER_SCHEMAS,
  ...BANK_SCHEMAS
}
