import { Type } from '@sinclair/typebox'
import type { MachineActivity } from '../../coordinator/reports/machine-load.ts'
import { JobProfile } from '../../coordinator/reports/profile/job-profile.ts'
import { TASK_SORT_KEYS, type TaskSortKey, taskTable } from '../../coordinator/reports/profile/task-table.ts'
import { jobTimeline } from '../../coordinator/reports/profile/timeline.ts'
import { NightshiftError } from '../../model/errors.ts'
import { Choice } from '../../model/files.ts'
import { CHUNK_STEPS } from '../../model/states.ts'
import { shortPeer } from '../../model/labels.ts'
import type { User } from '../../service/records.ts'
import { ProfileCache } from '../../service/profile-cache.ts'
import type { NodeService } from '../../node/node-service.ts'
import { about, ById, type Routes } from './common-schemas.ts'

const TableQuery = Type.Object({
  orderBy: Type.Optional(Choice(TASK_SORT_KEYS.flatMap(key => [key, `${key} asc`, `${key} desc`]))),
  state: Type.Optional(Choice(CHUNK_STEPS)),
  offset: Type.Optional(Type.Integer({ minimum: 0 })),
  limit: Type.Optional(Type.Integer({ minimum: 1, maximum: 1000 }))
})
const Instant = Type.Integer({ minimum: 0, maximum: 8.64e15, description: 'milliseconds since the epoch' })
const WindowQuery = Type.Object({ from: Type.Optional(Instant), to: Type.Optional(Instant) })

/** Where the time of a job went, and how busy a machine is. */
export function profileRoutes(server: Routes, { jobList, commands: { history }, coordinator }: NodeService): void {
  const cache = new ProfileCache()
  const profileOf = async (user: User, id: string): Promise<JobProfile> => {
    const { job } = jobList.get(user, id)
    if (job === undefined) return new JobProfile()
    return await cache.get(job, async () => await jobList.sourceOf(job.id).profile(job.id))
  }

  server.get(
    '/jobs/:id/profile',
    about('Machine, duration, CPU and memory of each chunk', { params: ById, querystring: TableQuery }),
    async ({ user, url, params, query: { orderBy = 'chunk', state, offset = 0, limit = 100 } }) => {
      const [sortKey, direction] = orderBy.split(' ') as [TaskSortKey, string?]
      const names = new Map(coordinator.workers().map(({ peer, name }) => [peer, `${name} ${shortPeer(peer)}`]))
      const query = { sortKey, descending: direction === 'desc', state, offset, limit }
      const profile = await profileOf(user, params.id)
      return cache.view(profile, url, () => taskTable(profile, query, peer => names.get(peer) ?? ''))
    }
  )
  server.get(
    '/jobs/:id/timeline',
    about('What ran on each machine, and when', { params: ById, querystring: WindowQuery }),
    async ({ user, url, params, query }) => {
      if ((query.from ?? 0) >= (query.to ?? Infinity))
        throw new NightshiftError('NS_E_USAGE', '"to" must be later than "from"', {
          remedy: 'give both in milliseconds since the epoch, or neither for the whole job'
        })
      const profile = await profileOf(user, params.id)
      return cache.view(profile, url, () => jobTimeline(profile, query))
    }
  )
  server.get(
    '/machines/:id/load',
    about("A worker's recent load, and your tasks on it", { params: ById }),
    async ({ user, params }): Promise<MachineActivity> => {
      const { peer, samples, running } = coordinator.activity(params.id)
      const tasks = [...running, ...history.runningOn(peer)]
      return { samples, running: tasks.filter(({ jobId }) => jobList.isVisible(user, jobId)) }
    }
  )
}
