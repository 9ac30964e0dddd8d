import type { FastifyReply } from 'fastify'
import { collectDefaultMetrics, Gauge, Registry } from 'prom-client'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { MIB } from '../model/units.ts'
import type { WorkerNode } from '../node/worker-handle.ts'
import type { Logger } from '../util/logger.ts'
import type { NodeService } from '../node/node-service.ts'
import { createServer, listenAtHost, requireLocalHostHeader } from './server.ts'
import { once } from '../util/once.ts'

/** Process metrics. Collection cannot be stopped, so all nodes in the process share one registry. */
export const processMetrics = once(() => {
  const register = new Registry()
  collectDefaultMetrics({ register, prefix: 'nightshift_' })
  return register
})

/** One value, or one for each label. */
type GaugeValue = number | Iterable<readonly [label: string, value: number]>
type AddGauge = (name: string, help: string, read: () => GaugeValue, label?: string) => void

const registries = new WeakMap<object, Registry>()

/** A node's Prometheus registry, including process metrics. Values are read at scrape time. */
function metricsOf(node: object, role: 'coordinator' | 'worker', addAll: (add: AddGauge) => void): Registry {
  const known = registries.get(node)
  if (known !== undefined) return known
  const registry = Registry.merge([processMetrics()])
  addAll((name, help, read, label) => {
    const gauge = new Gauge({
      name: `nightshift_${role}_${name}`,
      help,
      labelNames: label === undefined ? [] : [label],
      registers: [],
      collect() {
        const reading = read()
        if (typeof reading === 'number') this.set(reading)
        else {
          this.reset()
          for (const [of, value] of reading) this.set({ [label ?? '']: of }, value)
        }
      }
    })
    registry.registerMetric(gauge)
  })
  registries.set(node, registry)
  return registry
}

type Sources = Pick<NodeService, 'coordinator'> & Partial<Pick<NodeService, 'commands' | 'problems'>>

export function coordinatorMetrics({ coordinator, commands, problems }: Sources): Registry {
  const gauges = () => commands?.addTo(coordinator.gauges()) ?? coordinator.gauges()
  return metricsOf(coordinator, 'coordinator', add => {
    const byUser = (name: string, help: string, field: 'running' | 'queued' | 'spent' | 'available'): void =>
      add(name, help, () => [...gauges().users].map(([user, of]) => [user, of[field]] as const), 'user')
    add('workers_connected', 'workers that are connected', () => gauges().workers.connected)
    add('workers_away', 'workers of the last week that are not connected', () => gauges().workers.away)
    add('slots', 'task slots of connected workers', () => gauges().workers.slots)
    add('jobs', 'jobs by state', () => gauges().jobs, 'state')
    add('jobs_stalled', 'stalled jobs, by reason code', () => gauges().stalled, 'reason')
    const levels = () => problems?.current.map(it => [it.code, it.severity === 'broken' ? 2 : 1] as const) ?? []
    add('problem', 'current problems, by code: 1 for a warning, 2 if something is broken', levels, 'code')
    byUser('chunks_running', 'leased chunks, by user', 'running')
    byUser('chunks_queued', 'chunks that wait for a worker, by user', 'queued')
    byUser('spent_byc', 'ByteChips that the jobs known here have cost, by user', 'spent')
    byUser('available_byc', 'ByteChips that a user can spend', 'available')
  })
}

export function workerMetrics(node: WorkerNode): Registry {
  const status = () => node.status()
  return metricsOf(node, 'worker', add => {
    add('tasks_running', 'tasks in the sandboxes', () => status().running.length)
    add('tasks_allowed', "tasks at a time that the owner's rules allow", () => status().allowance.tasks)
    add('leases_queued', 'leases taken and not begun', () => status().queued)
    add('coordinators', 'coordinators worked for', () => status().coordinators.filter(it => it.admitted).length)
    add('results_accepted_today', 'results accepted since midnight UTC', () => status().today.accepted)
    add('results_rejected_today', 'results rejected since midnight UTC', () => status().today.rejected)
    add('earned_today_byc', 'ByteChips earned since midnight UTC', () => Number(status().today.earned))
    add('pending_byc', 'ByteChips of finished work that is not paid yet', () => Number(status().pending))
    add('cores_lent', 'cores that may be used at the moment', () => status().allowance.cores)
    add('memory_lent_bytes', 'memory that may be used at the moment', () => status().allowance.memoryMiB * MIB)
    add('disk_free_bytes', 'free disk space for the data directory', () => status().machine.hardware.diskFreeMiB * MIB)
    const bandwidth = 'measured over the last transfers of content; 0: not known'
    add('bandwidth_bytes_per_second', bandwidth, () => status().machine.bandwidth)
    const speed = 'benchmark of one core, 1000 for the reference machine; 0: not known'
    add('speed', speed, () => status().machine.speed)
    add('other_load_percent', 'CPU use of other programs', () => status().seen.otherLoad)
    add('control_frames', 'control frames in and out since it was started', () => node.frames())
    add('traffic_bytes', 'bytes in and out within the days of the quota', () => status().seen.trafficBytes)
    const suspended = (): GaugeValue => {
      const { reason, state } = status()
      return reason !== undefined && state !== 'reduced' ? [[reason.code, 1]] : []
    }
    add('suspended', "1 while the owner's rules block new tasks, by reason", suspended, 'reason')
  })
}

export async function sendMetrics(reply: FastifyReply, registry: Registry): Promise<FastifyReply> {
  return await reply.header('content-type', registry.contentType).send(await registry.metrics())
}

/** Address of the unauthenticated Prometheus listener. */
export interface MetricsAddress {
  readonly host: string
  readonly port: number
}

/** Returns a function that stops the server. */
export async function serveMetrics(
  { host, port }: MetricsAddress,
  registry: Registry,
  log: Logger
): Promise<() => Promise<void>> {
  const server = createServer('metrics page', log)
  server.addHook('onRequest', requireLocalHostHeader)
  server.get('/metrics', async (_, reply) => await sendMetrics(reply, registry))
  try {
    await listenAtHost(server, host, port)
  } catch (error) {
    throw new NightshiftError(
      'NS_E_CONFIG',
      `the metrics cannot be served on port ${port} of ${host}: ${errorMessage(error)}`,
      { remedy: 'choose another --metrics-port, or an address of this machine for --metrics-address' }
    )
  }
  return async () => await server.close()
}
