import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Nightshift } from '../../sdk/client/nightshift.ts'
import { readEndpoint } from '../../api/endpoint.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type BehaviourName, createIdentity, flagsOf, localNetwork, WORKER } from '../cluster.ts'
import { nodeIsRunning, type NodeProcess, startNodeProcess, stopNodeProcess, waitForAll } from '../node-process.ts'
import { removeClusterDirectory } from '../cleanup.ts'
import { derivePrng } from './prng.ts'
import { behavioursOf, type ChaosOptions, conditionsOf } from './plan.ts'
import { ChaosProxy } from './proxy.ts'

export interface ChaosWorker {
  readonly node: ChaosNode
  readonly behaviour: BehaviourName
  /** its only route to the coordinator */
  readonly link: ChaosProxy
  partitions: number
}

/** A multi-process cluster with a fault-injecting proxy between each worker and the coordinator. */
export class ChaosCluster {
  readonly #dir: string
  readonly #keep: boolean
  readonly coordinator: ChaosNode
  readonly workers: readonly ChaosWorker[]

  private constructor(dir: string, keep: boolean, coordinator: ChaosNode, workers: readonly ChaosWorker[]) {
    this.#dir = dir
    this.#keep = keep
    this.coordinator = coordinator
    this.workers = workers
  }

  /**
   * Starts a cluster under `dir` with the network conditions in `options`. Tears everything down on failure or abort.
   * @param keep keep logs and data after closing
   */
  static async open(dir: string, options: ChaosOptions, keep: boolean, signal: AbortSignal): Promise<ChaosCluster> {
    const network = await localNetwork(dir)
    const links: ChaosProxy[] = []
    const nodes: ChaosNode[] = []
    const start = async (name: string, args: readonly string[]): Promise<ChaosNode> => {
      signal.throwIfAborted()
      const node = await ChaosNode.start({
        name,
        args: [...args, ...network],
        dataDir: join(dir, name),
        logFile: join(dir, 'logs', `${name}.log`)
      })
      nodes.push(node)
      return node
    }
    try {
      const nameOf = (index: number): string => `worker-${index + 1}`
      const peers = await Promise.all(
        behavioursOf(options).map(async (_, i) => await createIdentity(join(dir, nameOf(i))))
      )
      const coordinator = await start('coordinator', ['coordinator', ...peers.flatMap(peer => ['--admitted', peer])])
      const workers = await waitForAll(
        behavioursOf(options).map(async (behaviour, index): Promise<ChaosWorker> => {
          const name = nameOf(index)
          const link = await ChaosProxy.open(portOf(coordinator), derivePrng(options.seed, `link of ${name}`))
          links.push(link)
          link.set(conditionsOf(options))
          const peer = `/ip4/127.0.0.1/tcp/${link.port}/p2p/${coordinator.peerId}`
          const node = await start(name, [...WORKER, '--peer', peer, ...flagsOf(behaviour)])
          return { node, behaviour, link, partitions: 0 }
        })
      )
      signal.throwIfAborted()
      return new ChaosCluster(dir, keep, coordinator, workers)
    } catch (error) {
      await Promise.allSettled([
        ...nodes.map(async node => await node.stop()),
        ...links.map(async link => await link.close())
      ])
      if (!keep) await removeClusterDirectory(dir)
      throw error
    }
  }

  /** A client for the coordinator, whose address changes on every restart. */
  async api(): Promise<Nightshift> {
    const endpoint = await readEndpoint(this.coordinator.dataDir)
    if (endpoint === undefined)
      throw new NightshiftError('NS_E_NO_COORDINATOR', 'the coordinator of the test cluster does not run')
    return new Nightshift(endpoint)
  }

  /** Restarts the coordinator and points the proxies at its new port. */
  async restartCoordinator(): Promise<void> {
    await this.coordinator.restart()
    for (const { link } of this.workers) link.retarget(portOf(this.coordinator))
  }

  /** Clears all network faults, and resumes or restarts every node. */
  async heal(): Promise<void> {
    await this.restartCoordinator()
    await Promise.all(
      this.workers.map(async ({ node, link }) => {
        link.heal()
        await node.thaw()
        await node.restart()
      })
    )
  }

  async close(): Promise<void> {
    const stopped = waitForAll(
      [this.coordinator, ...this.workers.map(({ node }) => node)].map(async node => await node.stop())
    )
    await stopped.catch(() => undefined)
    await Promise.all(this.workers.map(async ({ link }) => await link.close()))
    await stopped
    if (!this.#keep) await removeClusterDirectory(this.#dir)
  }
}

function portOf({ addresses }: ChaosNode): number {
  const port = /\/tcp\/(\d+)/.exec(addresses[0] ?? '')?.[1]
  if (port === undefined)
    throw new NightshiftError('NS_E_CLUSTER', `the coordinator listens on no TCP port: ${addresses.join(', ')}`)
  return Number(port)
}

interface NodeInit {
  readonly name: string
  readonly args: readonly string[]
  readonly dataDir: string
  readonly logFile: string
}

/** Time allowed for a killed process to exit. */
const KILL_TIMEOUT_MS = 10_000

/**
 * Suspends a process until the shell's stdin closes. That also happens if we are killed, so no node stays frozen. The
 * shell is detached to shield it from terminal signals.
 */
const FREEZER = 'kill -STOP "$1" && echo frozen && read -r _; kill -CONT "$1"'

/** A node process that can be killed, frozen and restarted on the same data. Exits with its parent. */
export class ChaosNode {
  readonly name: string
  readonly dataDir: string
  readonly #init: NodeInit
  #process: NodeProcess
  #freezer: ChildProcess | undefined
  /** true from a `kill` or `stop` until it is started again */
  #isDown = false
  #starting: Promise<void> | undefined
  kills = 0
  freezes = 0
  /** number of unplanned exits */
  deaths = 0

  private constructor(init: NodeInit, process: NodeProcess) {
    this.name = init.name
    this.dataDir = init.dataDir
    this.#init = init
    this.#process = process
  }

  static async start(init: NodeInit): Promise<ChaosNode> {
    return new ChaosNode(init, await startNodeProcess(init.args, { ...init, owned: true }))
  }

  get peerId(): string {
    return this.#process.peerId
  }
  get addresses(): readonly string[] {
    return this.#process.addresses
  }
  get pid(): number {
    return this.#process.pid
  }

  /** Whether it exited without being killed or stopped. */
  async isLost(): Promise<boolean> {
    return !this.#isDown && !(await nodeIsRunning(this.#process))
  }

  async kill(): Promise<void> {
    await this.#starting?.catch(() => undefined)
    await this.thaw()
    this.#isDown = true
    this.kills++
    if (await nodeIsRunning(this.#process)) process.kill(this.#process.pid, 'SIGKILL')
    const end = Date.now() + KILL_TIMEOUT_MS
    while (await nodeIsRunning(this.#process)) {
      if (Date.now() > end) throw new NightshiftError('NS_E_CLUSTER', `process ${this.#process.pid} survives kill -9`)
      await delay(10)
    }
  }

  /**
   * Restarts the node unless it is running.
   * @throws NS_E_CLUSTER with the log tail if it fails to start
   */
  async restart(): Promise<void> {
    this.#starting ??= this.#startAgain().finally(() => {
      this.#starting = undefined
    })
    await this.#starting
  }

  async #startAgain(): Promise<void> {
    if (await nodeIsRunning(this.#process)) return
    this.#process = await startNodeProcess(this.#init.args, { ...this.#init, owned: true })
    this.#isDown = false
  }

  async freeze(): Promise<void> {
    if (this.#freezer !== undefined || !(await nodeIsRunning(this.#process))) return
    const freezer = spawn('/bin/sh', ['-c', FREEZER, 'freezer', String(this.#process.pid)], {
      stdio: ['pipe', 'pipe', 'ignore'],
      detached: true
    })
    await Promise.race([once(freezer.stdout, 'data'), once(freezer, 'exit')])
    this.#freezer = freezer
    this.freezes++
  }

  async thaw(): Promise<void> {
    const freezer = this.#freezer
    if (freezer === undefined) return
    this.#freezer = undefined
    const exited = once(freezer, 'exit')
    freezer.stdin?.end()
    if (freezer.exitCode === null) await exited
  }

  async stop(): Promise<void> {
    await this.#starting?.catch(() => undefined)
    await this.thaw()
    this.#isDown = true
    await stopNodeProcess(this.#process)
  }
}
