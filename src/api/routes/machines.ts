import { Type } from '@sinclair/typebox'
import { NightshiftError } from '../../model/errors.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import { about, ById, forAdmins, type Routes } from './common-schemas.ts'

const JOIN_CODE_MS = 3_600_000

const JoinCodeRequest = Type.Object(
  { lifeMs: Type.Optional(Type.Integer({ minimum: 60_000, maximum: 30 * 86_400_000 })) },
  { additionalProperties: false }
)
const Dismissal = Type.Object(
  {
    atOnce: Type.Optional(Type.Boolean({ description: 'what it runs goes to others, instead of being finished there' }))
  },
  { additionalProperties: false }
)
const JoinCodeResponse = Type.Object({
  code: Type.String(),
  /** milliseconds since the epoch */
  endsAt: Type.Integer()
})

export function machineRoutes(server: Routes, { coordinator, joinCodes, problems, takeSnapshot }: Service): void {
  /** Evidence contains result hashes, which allow guessing attacks, so other members must not see it. */
  const mayBeSeenBy =
    ({ id, role }: User) =>
    ({ jobId }: { readonly jobId: string }): boolean =>
      role === 'admin' || (coordinator.jobs.has(jobId) && coordinator.jobs.submitted(jobId).user === id)
  server.get('/status', about('The coordinator; for an administrator, with its problems'), async ({ user }) => ({
    ...coordinator.status(),
    ...(user.role === 'admin' && { problems: problems.current })
  }))
  server.get('/reachability', about('Whether other machines can reach it'), async () => coordinator.reachability())
  server.post('/snapshots', { config: { isForAdmins: true }, schema: { hide: true } }, async ({ keyId, tokenId }) => {
    // Only someone who can read the data directory can copy the snapshot, and remove it.
    if ((keyId ?? tokenId) === undefined) return await takeSnapshot()
    throw new NightshiftError('NS_E_FORBIDDEN', "a backup is taken on the coordinator's machine, without a key", {
      remedy: 'run "nightshift backup DIR" there'
    })
  })
  server.get('/peers', about('Advertised peers'), async () => ({ peers: coordinator.introductions() }))
  server.get('/machines', about('Workers'), async ({ user }) => ({
    machines: coordinator.workers(),
    sharedAddress: coordinator.sharedAddress(),
    ...(user.role === 'admin' && { refused: coordinator.refusedMachines().length })
  }))
  server.get(
    '/refused-machines',
    forAdmins('Workers that connected without an invitation, latest first'),
    async () => ({ machines: coordinator.refusedMachines() })
  )
  server.put(
    '/machines/:id/admitted',
    forAdmins('Let a refused worker in; it stays untrusted', { params: ById }),
    async ({ params }) => await coordinator.admit(params.id)
  )
  server.get('/machines/:id', about('One worker, with its incidents', { params: ById }), async ({ params, user }) => {
    const found = coordinator.worker(params.id)
    if (found === undefined || user.role === 'admin') return found
    const { machine, incidents, evidence } = found
    const isShown = mayBeSeenBy(user)
    // Per-app counts would reveal other users' app names.
    return { machine, passes: {}, incidents: incidents.filter(isShown), evidence: evidence.filter(isShown) }
  })
  server.put(
    '/machines/:id/own',
    forAdmins('Mark a worker as your own', { params: ById }),
    async ({ params }) => await coordinator.setOwnMachine(params.id, true)
  )
  server.delete(
    '/machines/:id/own',
    forAdmins('Unmark a worker as your own', { params: ById }),
    async ({ params }) => await coordinator.setOwnMachine(params.id, false)
  )
  server.put(
    '/machines/:id/dismissed',
    forAdmins('Dismiss a worker', { params: ById, body: Dismissal }),
    async ({ params, body }) => await coordinator.dismiss(params.id, true, body.atOnce)
  )
  server.delete(
    '/machines/:id/dismissed',
    forAdmins('Reinstate a dismissed worker', { params: ById }),
    async ({ params }) => await coordinator.dismiss(params.id, false)
  )
  server.put(
    '/machines/:id/vouched',
    forAdmins('Count a worker as a host of its own, whatever its address', { params: ById }),
    async ({ params }) => await coordinator.setVouched(params.id, true)
  )
  server.delete(
    '/machines/:id/vouched',
    forAdmins('Count a worker by its address again', { params: ById }),
    async ({ params }) => await coordinator.setVouched(params.id, false)
  )
  server.post(
    '/machines/:id/pardon',
    forAdmins("Lift a worker's strikes, bans and exclusions", { params: ById }),
    async ({ params }) => await coordinator.pardon(params.id)
  )
  server.post(
    '/join-codes',
    forAdmins('Make a code with which machines join as yours: "nightshift join CODE"', {
      body: JoinCodeRequest,
      response: JoinCodeResponse
    }),
    async ({ body }) => joinCodes.create(body.lifeMs ?? JOIN_CODE_MS)
  )
  server.get('/incidents', about('Wrong results and what followed'), async ({ user }) => ({
    incidents: coordinator.incidents().filter(mayBeSeenBy(user))
  }))
}
