import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { until } from '../../support/command.ts'
import { Api } from '../../support/nodes.ts'
import { Installation } from './installation.ts'
import type { Surface } from './surface-type.ts'

const JOB = '--app hello --input numbers.txt --partitioner lines --param partitioner.count=2'

const COMMANDS = [
  ...['version', 'key network --out network.key', 'status --data coordinator', 'status --data worker'],
  ...['app validate hello', 'app list', 'app get hello', 'app deactivate hello', 'app activate hello'],
  ...['engine new halves --type partitioner', 'engine push halves', 'engine list', 'engine get lines', 'image list'],
  ...[`job plan ${JOB} --explain`, 'job list', 'job describe JOB', 'job explain JOB', 'job tasks JOB'],
  ...['job get JOB --out fetched', 'receipt verify fetched/receipt.json', 'job describe j-missing', 'job retry JOB'],
  ...['node list', 'node describe WORKER', 'node auctions', 'doctor --data coordinator'],
  ...['wallet balance', 'wallet peers', 'wallet peers --worker', 'wallet transactions', 'wallet earnings'],
  ...['ledger checkpoint', 'ledger export --out journal', 'ledger verify journal'],
  ...['config list', 'config set nice 5', 'config unset nice', 'node block WORKER', 'node unblock WORKER']
]
const BELOW_JOB = ['', '/explain', '/outputs', '/results', '/tasks', '/chunks/0']
const COORDINATOR_PATHS = [
  ...['status', 'reachability', 'peers', 'incidents', 'jobs', ...BELOW_JOB.map(path => `jobs/JOB${path}`)].map(
    path => `computing/${path}`
  ),
  ...['computing/machines', 'computing/machines/WORKER', 'computing/jobs/j-missing', 'dev/apps', 'dev/blocks/hello'],
  ...['transactions', 'accounts', 'workers', 'entries', 'checkpoint'].map(path => `wallet/${path}`)
]
const WORKER_PATHS = ['computing/status', 'wallet/coordinators', 'owner/auctions', 'owner/days']

/** Fields whose presence or content depends on timing or on the machine, and free-form ones. */
const VOLATILE =
  /\.(paramsSchema|seen|calibration|passes|gpus|times|eta|matching|bid|reason|lostOn)[.[]|\.(addresses\[\]\.|checks\[\]\.remedy|checkedAt|dialable)/

/** The exit codes, HTTP statuses and JSON fields that a user's script sees in one session with a built checkout. */
export async function outputSurface(root: string): Promise<Surface> {
  const installation = new Installation(root)
  const surface = new Map<string, string[]>()
  const ids: Record<string, string> = {}
  const withIds = (text: string): string => text.replace(/JOB|WORKER/, name => ids[name] ?? name)
  const record = (name: string, status: number, json: any): any => {
    const code = json?.error === undefined ? [] : [`error ${json.error?.code}`]
    // A worker's status lists a job for a few seconds after its last task.
    const isLingering = (path: string): boolean => json?.allowance !== undefined && path.startsWith('.jobs[]')
    const paths = pathsOf(json, '').filter(path => !VOLATILE.test(path) && !isLingering(path))
    surface.set(name, [`status ${status}`, ...code, ...paths])
    return json
  }
  const run = async (line: string): Promise<any> => {
    const { code, json } = await installation.run(withIds(line))
    // The doctor's verdict is about the machine.
    return record(`nightshift ${line}`, line.startsWith('doctor') ? 0 : code, json)
  }
  const request = async (role: string, method: string, path: string): Promise<any> => {
    const api = await Api.of(join(installation.dir, role))
    const { status, body } = await api.request(method, `/v1/${withIds(path)}`)
    return record(`${role} ${method} /v1/${path}`, status, body)
  }

  try {
    await writeFile(join(installation.dir, 'numbers.txt'), '1\n2\n3\n4\n')
    const coordinator = await installation.start('coordinator')
    const worker = await installation.start('worker', ['--slots', '1', '--peer', coordinator.addresses[0] ?? ''])
    ids['WORKER'] = worker.peerId
    await until(async () => (await installation.run('status --data coordinator')).json.workers === 1, 60_000)
    for (const line of ['app new hello', 'app push hello --no-self-test', `job run ${JOB} --replicas 1 --out result`]) {
      const { id, error } = await run(line)
      if (error !== undefined) throw new Error(`${line}: ${JSON.stringify(error)}`)
      ids['JOB'] = id
    }
    await until(async () => (await installation.run('wallet peers --worker')).json.coordinators?.[0]?.seq > 0, 60_000)
    await until(async () => (await installation.run(withIds('job describe JOB'))).json.receipt !== undefined, 60_000)

    for (const line of COMMANDS) await run(line)
    for (const path of COORDINATOR_PATHS) await request('coordinator', 'GET', path)
    for (const path of WORKER_PATHS) await request('worker', 'GET', path)
    for (const line of ['node pause 1h', 'node resume']) await run(line)
    await worker.stop()
    await coordinator.stop()
    for (const line of ['receipt export --out work.json', 'receipt verify work.json']) await run(line)
    for (const words of ['verify', 'verify --data worker', 'repair --yes']) await run(`ledger ${words}`)
    return surface
  } finally {
    await installation.close()
  }
}

function pathsOf(value: unknown, path: string): string[] {
  if (value === null) return []
  if (typeof value !== 'object') return [`${path}:${typeof value}`]
  if (Array.isArray(value)) return [`${path}:array`, ...value.flatMap(item => pathsOf(item, `${path}[]`))]
  // A key that is no identifier is data, such as a hash.
  return Object.entries(value).flatMap(([key, item]) => pathsOf(item, `${path}.${/^\w{1,30}$/.test(key) ? key : '*'}`))
}
