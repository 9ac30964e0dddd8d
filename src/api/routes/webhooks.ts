import { type Static, Type } from '@sinclair/typebox'
import { type Webhook, WEBHOOK_EVENTS, type WebhookEvent } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import { about, ById, done, GenericResponse, type Routes, Time, timeOf } from './common-schemas.ts'

const Events = Type.Array(Type.Unsafe<WebhookEvent>({ type: 'string', enum: [...WEBHOOK_EVENTS] }), {
  minItems: 1,
  maxItems: WEBHOOK_EVENTS.length,
  uniqueItems: true
})
const DEFAULT_EVENTS: readonly WebhookEvent[] = ['job.completed', 'job.failed', 'job.aborted']
const NewWebhook = Type.Object({
  url: Type.String({ minLength: 1, maxLength: 2000, examples: ['https://example.org/jobs'] }),
  events: Type.Optional({ ...Events, description: 'default: completed, failed and aborted' } as typeof Events)
})
const WebhookSchema = Type.Object({
  id: Type.String(),
  url: Type.String(),
  events: Events,
  createdAt: Time,
  lastError: Type.String({ description: 'why the last message did not arrive; empty when it did' })
})
export type WebhookView = Static<typeof WebhookSchema>

const published = ({ id, url, events, createdAt, lastError = '' }: Webhook): Static<typeof WebhookSchema> => ({
  id,
  url,
  events: [...events],
  createdAt: timeOf(createdAt),
  lastError
})

export function webhookRoutes(server: Routes, { webhooks, connections }: Service): void {
  server.get(
    '/webhooks',
    about('Your webhooks', { response: Type.Object({ webhooks: Type.Array(WebhookSchema) }) }),
    async ({ user }) => ({ webhooks: webhooks.list(user.id).map(published) })
  )
  server.post(
    '/webhooks',
    about('Create a webhook. Its signing secret is shown only here', {
      body: NewWebhook,
      response: Type.Object({
        webhook: WebhookSchema,
        secret: Type.String(),
        warning: Type.Optional(Type.String({ description: 'why nothing can be delivered there' }))
      })
    }),
    async ({ user, body: { url, events = DEFAULT_EVENTS } }) => {
      const { webhook, secret } = await webhooks.add(user.id, url, events)
      const refusal = await connections.refusalOf(new URL(url).hostname)
      const warning = refusal && `nothing will be delivered: ${refusal.message}; ${refusal.remedy}`
      return { webhook: published(webhook), secret, warning }
    }
  )
  server.post(
    '/webhooks/:id/test',
    about('Send a test event', { params: ById, response: GenericResponse }),
    async ({ user, params }) => await done(webhooks.test(user.id, params.id))
  )
  server.delete(
    '/webhooks/:id',
    about('Remove a webhook', { params: ById, response: GenericResponse }),
    async ({ user, params }) => await done(webhooks.remove(user.id, params.id))
  )
}
