import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { NightshiftError } from '../model/errors.ts'
import { loadIdentity } from '../network/identity.ts'
import { checkDataFolder, openNodeStore } from './data-folder.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { createLogger } from '../util/logger.ts'
import { saveNamed } from '../fs/replace-file.ts'
import { lifetimeReceipt } from '../billing/worker/payments.ts'

/** Writes a stopped worker's signed record of work and payments to `out`. */
export async function exportWorkerReceipt(folder: string, out: string): Promise<void> {
  if (!existsSync(join(folder, 'state')))
    throw new NightshiftError('NS_E_CONFIG', `no worker has run on ${folder}`, {
      remedy: 'specify the data directory of a worker with --data'
    })
  await checkDataFolder(folder)
  const identity = await loadIdentity(folder)
  const signer = nodeSigner(identity.peerId, identity.privateKey.raw)
  const store = await openNodeStore(folder, identity, createLogger('warn', { role: 'worker' })).catch(
    (error: unknown) => {
      if (!(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_LOCKED') throw error
      throw new NightshiftError('NS_E_DATA_LOCKED', `a worker runs on ${folder} and uses its database`, {
        remedy: 'stop it first: after SIGTERM it finishes its tasks'
      })
    }
  )
  try {
    await saveNamed(out, async () => Readable.from(lifetimeReceipt(store, signer, Date.now())))
  } finally {
    await store.close()
  }
}
