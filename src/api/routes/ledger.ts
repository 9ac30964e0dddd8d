import { Readable } from 'node:stream'
import { Type } from '@sinclair/typebox'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { PeerId } from '../../model/files.ts'
import type { Service } from '../../service/service.ts'
import { about, type Routes, streams } from './common-schemas.ts'

const userId = (without: string) =>
  Type.Optional(Type.String({ pattern: '^[\\w.@-]{1,64}$', description: `without it, ${without}`, examples: ['ada'] }))
const Link = Type.Object({ worker: PeerId, userId: userId('the link ends') })
const TopUp = Type.Object({
  amount: Type.String({ pattern: BYC_PATTERN.source, description: 'ByteChips', examples: ['100'] }),
  userId: userId('the owner')
})
const EntryQuery = Type.Object({
  account: Type.Optional(Type.String({ maxLength: 200 })),
  limit: Type.Optional(Type.Integer({ minimum: 0, maximum: 10_000 }))
})
const JournalQuery = Type.Object({
  since: Type.Optional(Type.Literal('checkpoint', { description: 'only its balances and what came after it' }))
})

/** The whole ledger, for administrators. Amounts are ByteChips in decimal text. */
export function ledgerRoutes(server: Routes, { coordinator: { ledger } }: Service): void {
  server.addHook('onRoute', route => {
    route.config = { ...route.config, isForAdmins: true }
  })
  server.get('/accounts', about('All accounts, and whether the ledger balances'), async () => ({
    accounts: ledger.accounts(),
    ledger: ledger.check()
  }))
  server.post(
    '/topup',
    about('Issue ByteChips to the account of a user', { body: TopUp }),
    async ({ body, headers }) =>
      await ledger.topUp(body.amount, { user: body.userId, key: headers['idempotency-key']?.toString().slice(0, 200) })
  )
  server.post(
    '/links',
    about('Let a user spend what a worker earns here; without a user, end that', { body: Link }),
    async ({ body }) => await ledger.linkWorker(body.worker, body.userId)
  )
  server.get('/workers', about('What each worker was paid, and has confirmed'), async () => ledger.workers())
  server.get(
    '/entries',
    about('Entries of the ledger, newest first', { querystring: EntryQuery }),
    async ({ query }) => ({ entries: await ledger.transactions(query.limit ?? 50, query.account) })
  )
  server.get(
    '/journal',
    about('The journal, as lines of JSON', { querystring: JournalQuery, response: streams('application/x-ndjson') }),
    async ({ query }, reply) => {
      const lines = query.since === undefined ? ledger.journal() : ledger.journalSinceCheckpoint()
      const text = async function* (): AsyncGenerator<string> {
        for await (const line of lines) yield `${line}\n`
      }
      return await reply.header('content-type', 'application/x-ndjson').send(Readable.from(text()))
    }
  )
  server.post('/checkpoint', about('Sign the balances as they are now'), async () => await ledger.takeCheckpoint())
  server.get(
    '/checkpoint',
    about('The last checkpoint, with its balances'),
    async (_, reply) => await reply.header('content-type', 'application/json').send(await ledger.lastCheckpoint())
  )
  server.post('/adopt_receipts', about('Restore lost payments from the receipts that workers hold'), async () => ({
    adopted: await ledger.adoptReceipts()
  }))
}
