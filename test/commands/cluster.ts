import { mkdir, mkdtemp, readFile, realpath, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import type {
  CommandSpec,
  CommandEvent,
  CommandJobSpec,
  CommandResult,
  ContentRef,
  JobResumption
} from '../../src/model/command.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { removeTree } from '../../src/fs/remove-tree.ts'
import { Api, launch, type StartedNode } from '../support/nodes.ts'

export const ROUTES = '/v1/computing/commands'
/** An ordinary uid without capabilities that can still read the checkout. */
const UNPRIVILEGED = ['unshare', '--map-user=1000', '--map-group=1000']
const LOOPBACK = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local']

export const shell = (...lines: readonly string[]): CommandSpec[] =>
  lines.map((line, i) => ({ seq: i + 1, argv: ['bash', '-c', line] }))
export const text = (content: ContentRef | undefined): string =>
  content !== undefined && 'data' in content ? Buffer.from(content.data, 'base64').toString() : ''

export const printed = (events: readonly CommandEvent[]): string[] =>
  events.flatMap(event => (event.type === 'output' ? atob(event.data).trim() : []))
export const processState = async (pid: string | undefined): Promise<string> =>
  /State:\t([^Z])/.exec(await readFile(`/proc/${pid}/status`, 'utf8').catch(() => ''))?.[1] ?? 'gone'

const hasExited = ({ process }: StartedNode): boolean => process.exitCode !== null || process.signalCode !== null

/** As `jobEnv`, for tests of the fallback. */
export const SNAPSHOT_ONLY = { NIGHTSHIFT_SHARE: 'snapshot' }

export type Cluster = Awaited<ReturnType<typeof startCluster>>

/** A coordinator with the worker "laptop", and the worker "desktop", which cannot see the projects or `hiddenFiles`. */
export async function startCluster(
  workerEnv: NodeJS.ProcessEnv = {},
  hiddenFiles: readonly string[] = [],
  jobEnv = {}
) {
  const root = await realpath(await mkdtemp(join(tmpdir(), 'nightshift-commands-')))
  const projects = join(root, 'projects')
  await mkdir(projects)
  const settings = join(root, 'settings.json')
  await writeFile(settings, JSON.stringify({ profile: 'always' }))
  const own: string[] = []
  for (const name of ['laptop', 'desktop']) {
    await mkdir(join(root, name), { mode: 0o700 })
    own.push('--own', (await loadIdentity(join(root, name))).peerId)
  }
  const launchCoordinator = async (network: readonly string[]): Promise<StartedNode> =>
    await launch(UNPRIVILEGED, 'coordinator', join(root, 'coordinator'), [...network, ...own])
  let coordinator = await launchCoordinator(LOOPBACK)
  const worker = async (name: string, within: readonly string[]): Promise<StartedNode> => {
    const args = [
      '--peer',
      coordinator.addresses[0] ?? '',
      '--own',
      coordinator.peerId,
      '--name',
      name,
      '--slots',
      '2',
      '--memory',
      '0.6'
    ]
    return await launch(
      [...within, ...UNPRIVILEGED],
      'worker',
      join(root, name),
      [...LOOPBACK, ...args, '--config', settings],
      { HOSTNAME: name, ...workerEnv }
    )
  }
  const blind = ['unshare', '-rm', 'sh', '-c', 'mount -t tmpfs none "$0" && exec "$@"', projects]
  for (const file of hiddenFiles) blind.push('sh', '-c', 'mount --bind /dev/null "$0" && exec "$@"', file)
  const [laptop, desktop] = await Promise.all([worker('laptop', []), worker('desktop', blind)])
  const workers = { laptop, desktop }
  let api = await Api.of(coordinator.dataDir)
  const unfinished = new Set<string>()
  const project = async (): Promise<string> => await mkdtemp(join(projects, 'p-'))

  async function start(
    given: Partial<CommandJobSpec>,
    commands: readonly CommandSpec[],
    {
      close = true,
      snapshot = [],
      resumption = {}
    }: { close?: boolean; snapshot?: string[]; resumption?: JobResumption } = {}
  ) {
    const env = { PATH: '/usr/bin:/bin', HOSTNAME: 'laptop', ...jobEnv, ...given.env }
    const spec = { name: 'test', cwd: given.cwd ?? (await project()), ...given, env }
    const { id, blobDir } = (await api.call('POST', ROUTES, { spec, commands, close, ...resumption })) as {
      id: string
      blobDir: string
    }
    const events: CommandEvent[] = []
    const read = async () => {
      const { url, token } = JSON.parse(await readFile(join(coordinator.dataDir, 'api.json'), 'utf8'))
      const response = await fetch(`${url}${ROUTES}/${id}/events`, { headers: { authorization: `Bearer ${token}` } })
      const results: CommandResult[] = []
      for await (const line of createInterface({ input: Readable.fromWeb(response.body as never) })) {
        if (line === '') continue
        const event = JSON.parse(line) as CommandEvent
        events.push(event)
        if (event.type === 'result') results.push(event.result)
        if (event.type === 'snapshot-wanted') await api.call('PUT', `${ROUTES}/${id}/snapshot`, { paths: snapshot })
        if (event.type !== 'end') continue
        unfinished.delete(id)
        return { ...event, id, blobDir, events, results: results.sort((a, b) => a.seq - b.seq) }
      }
      throw new Error('the events broke off')
    }
    const add = async (more: readonly CommandSpec[]): Promise<void> => {
      await api.call('POST', `${ROUTES}/${id}/tasks`, { commands: more, close: true })
    }
    const done = read()
    // a test that stops the coordinator, or fails, never awaits it
    done.catch(() => undefined)
    unfinished.add(id)
    return { id, blobDir, events, add, done }
  }

  /** Starts a stopped coordinator again, at the same address. */
  async function startCoordinator(): Promise<void> {
    const address = coordinator.addresses[0]?.replace(/\/p2p\/.*/, '') ?? ''
    coordinator = await launchCoordinator(['--listen', address, '--profile', 'local'])
    api = await Api.of(coordinator.dataDir)
  }

  async function startWorker(name: 'laptop' | 'desktop'): Promise<void> {
    workers[name] = await worker(name, name === 'desktop' ? blind : [])
  }

  /** Undoes what earlier tests have left: stopped or frozen nodes, and jobs that occupy slots. */
  async function restore(): Promise<void> {
    if (hasExited(coordinator)) await startCoordinator()
    for (const name of ['laptop', 'desktop'] as const) {
      if (hasExited(workers[name])) await startWorker(name)
      else workers[name].process.kill('SIGCONT')
    }
    for (const id of unfinished) await api.request('POST', `${ROUTES}/${id}/cancel`, { running: 'kill' })
    unfinished.clear()
  }

  return {
    root,
    get api() {
      return api
    },
    get coordinator() {
      return coordinator
    },
    get laptop() {
      return workers.laptop
    },
    get desktop() {
      return workers.desktop
    },
    startCoordinator,
    startWorker,
    restore,
    project,
    start,
    run: async (...job: Parameters<typeof start>) => await (await start(...job)).done,
    stop: async () => {
      await Promise.all([workers.laptop, workers.desktop, coordinator].map(async node => await node.stop('SIGKILL')))
      await removeTree(root)
    }
  }
}
