import type { FastifyInstance } from 'fastify'
import { ownMemoryBytes } from '../../runtime/hardware/own-memory.ts'
import { NightshiftError } from '../../model/errors.ts'
import { OwnerSettingsSchema } from '../../model/owner-rules.ts'
import { readOwnerRules, writeOwnerSettings, readRawSettings } from '../../node/owner-watch.ts'
import type { WorkerNode } from '../../node/worker-handle.ts'

export function ownerRoutes(server: FastifyInstance, node: WorkerNode): void {
  const file = (): string => {
    if (node.ownerFile !== undefined) return node.ownerFile
    throw new NightshiftError('NS_E_CONFIG', 'this worker lends its whole machine, and follows no settings', {
      remedy: 'start it with "nightshift worker", which follows them'
    })
  }
  server.get('/v1/owner/days', async () => ({ days: node.daysOfWork() }))
  server.get('/v1/owner/history', async () => ({ jobs: node.history() }))
  server.get('/v1/owner/preview', async () => ({ preview: node.preview() }))
  server.get('/v1/owner/memory', async () => ({ usedBytes: await ownMemoryBytes() }))
  server.get('/v1/owner/settings', async () => ({
    settings: await readRawSettings(file()),
    rules: await readOwnerRules(file())
  }))
  /** Replaces all settings; a running worker applies them within two seconds. */
  server.put<{ Body: object }>('/v1/owner/settings', { schema: { body: OwnerSettingsSchema } }, async ({ body }) => ({
    settings: body,
    rules: await writeOwnerSettings(file(), body as object)
  }))
}
