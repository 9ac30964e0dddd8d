import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { NightshiftError } from '../model/errors.ts'
import { loadIdentity } from '../network/identity.ts'
import { checkDataDir, openNodeStore } from './data-dir.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { createLogger } from '../util/logger.ts'
import { saveToUserPath } from '../fs/replace-file.ts'
import { lifetimeReceipt } from '../worker/billing/payments.ts'

/** Writes a stopped worker's signed record of work and payments to `out`. */
export async function exportWorkerReceipt(dataDir: string, out: string): Promise<void> {
  if (!existsSync(join(dataDir, 'state')))
    throw new NightshiftError('NS_E_CONFIG', `no worker has run on ${dataDir}`, {
      remedy: 'specify the data directory of a worker with --data'
    })
  await checkDataDir(dataDir)
  const identity = await loadIdentity(dataDir)
  const signer = nodeSigner(identity.peerId, identity.privateKey.raw)
  const store = await openNodeStore(dataDir, identity, createLogger('warn', { role: 'worker' })).catch(
    (error: unknown) => {
      if (!(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_LOCKED') throw error
      throw new NightshiftError('NS_E_DATA_LOCKED', `a worker runs on ${dataDir} and uses its database`, {
        remedy: 'stop it first: after SIGTERM it finishes its tasks'
      })
    }
  )
  try {
    await saveToUserPath(out, async () => Readable.from(lifetimeReceipt(store, signer, Date.now())))
  } finally {
    await store.close()
  }
}
