import { type Static, Type } from '@sinclair/typebox'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import { chunkTaskId } from '../../model/task.ts'
import type { Service } from '../../service/service.ts'
import { clientDisconnectSignal } from '../server.ts'
import { about, type Routes } from './common-schemas.ts'

const LogInput = Type.Object({
  jobId: Type.String({ maxLength: 64 }),
  taskIds: Type.Optional(Type.Array(Type.String({ maxLength: 64, description: 'or numbers of chunks' }))),
  levels: Type.Optional(Type.Array(Type.String({ maxLength: 16 }), { maxItems: 50 })),
  services: Type.Optional(Type.Array(Type.String({ maxLength: 32 }), { maxItems: 50 })),
  text: Type.Optional(Type.String({ maxLength: 200 }))
})
const Log = Type.Object({
  log: Type.String(),
  timestamp: Type.String({ format: 'date-time' }),
  level: Type.String(),
  container: Type.String(),
  worker: Type.String()
})
const Logs = Type.Object({
  partitioner: Type.Array(Log),
  assembler: Type.Array(Log),
  taskrunner: Type.Record(Type.String(), Type.Object({ logs: Type.Array(Log) }))
})

/** Engines log under these pseudo chunk indexes. */
const ENGINE_OF_CHUNK: Readonly<Record<number, 'partitioner' | 'assembler'>> = {
  [-1]: 'partitioner',
  [-2]: 'assembler'
}

export function logRoutes(server: Routes, { jobList }: Service): void {
  server.post(
    '/logs',
    about('Logs by service, task, level and text', { body: LogInput, response: Logs }),
    async ({ user, body: { jobId, taskIds = [], levels = [], services = [], text = '' } }, reply) => {
      const { id } = jobList.get(user, jobId).order
      const wanted = new Set(taskIds)
      const found: Static<typeof Logs> = { partitioner: [], assembler: [], taskrunner: {} }
      const jobs = jobList.sourceOf(id)
      if (!jobs.has(id)) return found
      let [count, chars] = [0, 0]
      for await (const line of jobs.log(id, { follow: false }, clientDisconnectSignal(reply))) {
        const service = ENGINE_OF_CHUNK[line.chunk] ?? 'taskrunner'
        const task = service === 'taskrunner' ? chunkTaskId({ jobId: id, chunk: line.chunk }) : ''
        const log = publishedLog(line, service)
        if (services.length > 0 && !services.includes(service)) continue
        if (wanted.size > 0 && !wanted.has(task) && !wanted.has(String(line.chunk))) continue
        if (levels.length > 0 && !levels.includes(log.level)) continue
        if (!log.log.includes(text)) continue
        if (service === 'taskrunner') (found.taskrunner[task] ??= { logs: [] }).logs.push(log)
        else found[service].push(log)
        // JSON escaping can expand a character sixfold.
        chars += JSON.stringify(log.log).length
        if (++count >= MAX_LOGS || chars >= MAX_CHARS) break
      }
      return found
    }
  )
}

/** Limits per response; a user may hold several unread responses in memory. */
const MAX_LOGS = 10_000
const MAX_CHARS = 4 * 1024 * 1024

function publishedLog({ text, at, worker }: LogLine, container: string): Static<typeof Log> {
  const level = /\b(TRACE|DEBUG|INFO|WARN|ERROR|FATAL|PANIC)(ING)?\b/.exec(text.slice(0, 200))?.[1] ?? 'UNKNOWN'
  return { log: text, timestamp: new Date(at).toISOString(), level, container, worker }
}
