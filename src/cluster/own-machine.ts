import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ApiClient } from '../sdk/client/api-client.ts'
import { readEndpoint } from '../api/endpoint.ts'
import type { ServedWorkerStatus } from '../api/worker.ts'
import { NightshiftError } from '../model/errors.ts'
import { machineName } from '../model/machine.ts'
import type { OwnerSettings } from '../model/owner-rules.ts'
import { loadIdentity } from '../network/identity.ts'
import { coordinatorAddresses, type JoinCode, readJoinCode } from '../network/join-code.ts'
import type { Joined } from '../network/join-protocol.ts'
import { readNetworkKey, writeNetworkKey } from '../network/network-key.ts'
import {
  forgetOwnCluster,
  networkKeyFile,
  type OwnCluster,
  readOwnCluster,
  writeOwnCluster
} from '../node/own-cluster.ts'
import { readLending } from '../node/lending.ts'
import { ownerFile, writeOwnerSettings, readRawSettings } from '../node/owner-watch.ts'
import { commandScratch, dataDirectory, machineRoot, unisolatedMark } from '../util/paths.ts'
import { ensurePrivateDirectory } from '../fs/private-directory.ts'
import { removeFile, removeTree } from '../fs/remove-tree.ts'
import { localMachineRole, runsWithoutWorker } from './machine-role.ts'
import type { OutsideAddresses } from './outside-addresses.ts'
import { runningNode, startBackgroundNode, stopBackgroundNode, stopNodeProcess } from './node-process.ts'

/**
 * Starts the local coordinator and worker unless they are running. The worker joins like any other, and the two read
 * each other's blobs from disk. On failure, stops whatever this call started.
 */
export async function startFirstMachine(
  name?: string,
  signal?: AbortSignal,
  outside?: OutsideAddresses
): Promise<void> {
  const [coordinatorDir, workerDir] = [dataDirectory('coordinator'), dataDirectory('worker')]
  await Promise.all([ensurePrivateDirectory(coordinatorDir), ensurePrivateDirectory(workerDir)])
  await stopIfMoved(coordinatorDir, outside)
  const hasCoordinator = (await runningNode('coordinator', coordinatorDir)) !== undefined
  const hasWorker = (await runningNode('worker', workerDir)) !== undefined
  if (hasWorker && (await readOwnCluster(workerDir)) === undefined && (await readLending(workerDir)) !== undefined)
    throw new NightshiftError('NS_E_USAGE', 'the worker of this machine is lent to others', {
      remedy: 'stop it with "nightshift down"; after "up", lending rests until "nightshift down --leave"'
    })
  if (!hasCoordinator || (await runsWithoutWorker())) await configureCoordinator(coordinatorDir, workerDir, outside)
  const coordinator = hasCoordinator ? undefined : startBackgroundNode('coordinator', coordinatorDir, { signal })
  if (hasWorker) {
    await coordinator
    return
  }
  const joined = joinLocalCoordinator(coordinator, name)
  const worker = startBackgroundNode('worker', workerDir, { after: joined, signal })
  const results = await Promise.allSettled([coordinator, joined, worker])
  const failure = results.find(result => result.status === 'rejected')
  if (failure === undefined) return
  const started = await coordinator?.catch(() => undefined)
  if (started !== undefined) await stopNodeProcess(started)
  throw failure.reason
}

/** Starts the local coordinator unless it is running, and stops the local worker. Later starts do the same. */
export async function startWithoutWorker(signal: AbortSignal, outside?: OutsideAddresses): Promise<void> {
  const [coordinatorDir, workerDir] = [dataDirectory('coordinator'), dataDirectory('worker')]
  await Promise.all([ensurePrivateDirectory(coordinatorDir), ensurePrivateDirectory(workerDir)])
  await stopBackgroundNode('worker', workerDir)
  await stopIfMoved(coordinatorDir, outside)
  await configureCoordinator(coordinatorDir, workerDir, outside, true)
  if ((await runningNode('coordinator', coordinatorDir)) === undefined)
    await startBackgroundNode('coordinator', coordinatorDir, { signal })
}

/** A coordinator reads its addresses when it starts. Its jobs continue afterwards. */
async function stopIfMoved(coordinatorDir: string, outside: OutsideAddresses = {}): Promise<void> {
  const before = await readOwnCluster(coordinatorDir)
  const hasChanged = (key: keyof OutsideAddresses): boolean =>
    outside[key] !== undefined && outside[key].join() !== (before?.[key] ?? []).join()
  if (hasChanged('announce') || hasChanged('relays')) await stopBackgroundNode('coordinator', coordinatorDir)
}

async function configureCoordinator(
  coordinatorDir: string,
  workerDir: string,
  outside: OutsideAddresses = {},
  noWorker?: true
): Promise<void> {
  // An existing open coordinator stays open.
  const isNew = !existsSync(join(coordinatorDir, 'identity.key'))
  const key = networkKeyFile(coordinatorDir)
  // A failed first start, e.g. on a full disk, may have left a key.
  if (isNew && !existsSync(key)) await writeNetworkKey(key, randomBytes(32))
  const before = await readOwnCluster(coordinatorDir)
  await writeOwnCluster(coordinatorDir, {
    noWorker,
    ownOnly: isNew || before?.ownOnly === true,
    announce: outside.announce ?? before?.announce,
    relays: outside.relays ?? before?.relays,
    beside: { peer: (await loadIdentity(workerDir)).peerId, dataDir: workerDir }
  })
}

async function joinLocalCoordinator(starting: Promise<unknown> | undefined, name?: string): Promise<void> {
  const before = await readOwnCluster(dataDirectory('worker'))
  await Promise.all([starting, before === undefined && preloadJoining()])
  const coordinatorDir = dataDirectory('coordinator')
  const address = `/ip4/127.0.0.1/tcp/${(await readFile(join(coordinatorDir, 'port'), 'utf8')).trim()}`
  // Skip the join if an earlier start completed it.
  const { peerId } = await loadIdentity(coordinatorDir)
  if (name === undefined && before?.coordinator?.addresses[0] === `${address}/p2p/${peerId}`) return
  await enrollWorker({ ...readJoinCode((await newJoinCode()).code), addresses: [address] }, name, coordinatorDir)
}

const SPAWN_MS = 50

/** Loads libp2p while the nodes start. Loading blocks this process, so it first lets them be spawned. */
async function preloadJoining(): Promise<void> {
  await delay(SPAWN_MS)
  await import('../network/join-protocol.ts')
}

/** Whether the owner has agreed to run their own jobs on this machine without a sandbox. */
export function runsUnsandboxed(): boolean {
  return existsSync(unisolatedMark(machineRoot()))
}

/** Records that decision. Nodes read it when they start, so a change stops those of `up` and `join`. */
export async function setUnsandboxed(isAllowed: boolean): Promise<void> {
  if (isAllowed === runsUnsandboxed()) return
  const role = await localMachineRole()
  if (role !== undefined) await stopBackgroundNode('worker', dataDirectory('worker'))
  if (role?.kind === 'first' || (await runsWithoutWorker()))
    await stopBackgroundNode('coordinator', dataDirectory('coordinator'))
  if (!isAllowed) return await removeFile(unisolatedMark(machineRoot()))
  await ensurePrivateDirectory(dataDirectory('worker'))
  await writeFile(unisolatedMark(machineRoot()), '', { mode: 0o600 })
}

export async function newJoinCode(lifeMs?: number): Promise<{ readonly code: string; readonly endsAt: number }> {
  const endpoint = await runningNode('coordinator', dataDirectory('coordinator'))
  if (endpoint === undefined)
    throw new NightshiftError(
      'NS_E_NO_COORDINATOR',
      'no coordinator runs on this machine, so there is nothing to join',
      { remedy: '"nightshift up" starts one; on a machine that joined another, ask that one for a code' }
    )
  return await new ApiClient(endpoint).post('/v1/computing/join-codes', { lifeMs })
}

/**
 * Joins the local worker to a coordinator and saves the configuration in its data directory.
 * @param name machine name; defaults to the previous name or the hostname
 * @param coordinatorDataDir set if the coordinator is on this machine
 */
async function enrollWorker(code: JoinCode, name?: string, coordinatorDataDir?: string): Promise<Joined> {
  const workerDir = dataDirectory('worker')
  const known = await readOwnCluster(workerDir)
  const own = name === undefined ? known?.name : machineName(name)
  const { profile, coordinators } = await readRawSettings(ownerFile(workerDir))
  // libp2p is large, and only the first start needs it
  const { joinCoordinator } = await import('../network/join-protocol.ts')
  const joined = await joinCoordinator(code, {
    identity: await loadIdentity(workerDir),
    name: own ?? hostname(),
    signal: new AbortController().signal
  })
  if (code.networkKey !== undefined) await writeNetworkKey(networkKeyFile(workerDir), code.networkKey)
  await writeOwnCluster(workerDir, {
    name: own,
    before: known === undefined ? { profile, allow: coordinators?.allow ?? [] } : known.before,
    coordinator: { peer: joined.peer, name: joined.name, addresses: coordinatorAddresses(code, joined.peer) },
    beside: coordinatorDataDir === undefined ? undefined : { peer: joined.peer, dataDir: coordinatorDataDir }
  })
  await changeRules(workerDir, settings => ({
    // The owner's jobs get the whole machine unless the settings say otherwise.
    profile: 'always',
    ...settings,
    coordinators: { ...settings.coordinators, allow: [joined.peer] }
  }))
  return joined
}

async function changeRules(workerDir: string, change: (settings: OwnerSettings) => OwnerSettings): Promise<void> {
  const file = ownerFile(workerDir, {})
  const before = await readRawSettings(file)
  const after = change(before)
  if (JSON.stringify(after) !== JSON.stringify(before)) await writeOwnerSettings(file, after)
}

/**
 * Joins the coordinator that issued a code. Configures the worker but does not start it.
 * @throws NS_E_JOIN if the code is rejected or this machine belongs to another coordinator
 */
export async function joinWith(text: string, name?: string, address?: string): Promise<Joined> {
  const code = { ...readJoinCode(text), ...(address === undefined ? {} : { addresses: [address] }) }
  const workerDir = dataDirectory('worker')
  const before = await readOwnCluster(workerDir)
  if (before?.beside !== undefined)
    throw new NightshiftError('NS_E_JOIN', 'this machine has a coordinator of its own, from "nightshift up"', {
      remedy:
        '"nightshift down --leave" stops it and keeps its jobs; then join again. ' +
        `But if another machine uses ${machineRoot()} too, set NIGHTSHIFT_DATA to a directory for this one instead`
    })
  if (before !== undefined && !(await isOfCoordinator(code, before.coordinator)))
    throw new NightshiftError(
      'NS_E_JOIN',
      `this machine belongs to ${before.coordinator?.name ?? 'another one'} already`,
      { remedy: '"nightshift down --leave" detaches it; then join again' }
    )
  if (before === undefined && (await runningNode('worker', workerDir)) !== undefined)
    throw new NightshiftError('NS_E_JOIN', 'this machine works for others already: a worker runs on it', {
      remedy: 'stop it first: in its terminal, with "nightshift down" or with "nightshift service uninstall worker"'
    })
  await stopBackgroundNode('worker', workerDir)
  await ensurePrivateDirectory(workerDir)
  return await enrollWorker(code, name)
}

/** Whether a code leads to the coordinator that this machine has joined, at a known address or a new one. */
async function isOfCoordinator(code: JoinCode, coordinator: OwnCluster['coordinator']): Promise<boolean> {
  if (coordinator === undefined) return false
  if (coordinatorAddresses(code, coordinator.peer).some(address => coordinator.addresses.includes(address))) return true
  if (Buffer.compare(code.networkKey ?? Buffer.of(), (await workerNetworkKey()) ?? Buffer.of()) !== 0) return false
  const { peerAt } = await import('../network/join-protocol.ts')
  return (await peerAt(code)) === coordinator.peer
}

async function workerNetworkKey(): Promise<Uint8Array | undefined> {
  const file = networkKeyFile(dataDirectory('worker'))
  return existsSync(file) ? await readNetworkKey(file) : undefined
}

/**
 * Gives a joined machine a new address of its coordinator, which needs no code. Stops the worker, which reads it when
 * it starts.
 * @throws NS_E_UNREACHABLE, or NS_E_JOIN if another node answers there. Nothing is changed then.
 */
export async function followCoordinator(address: string): Promise<void> {
  const workerDir = dataDirectory('worker')
  const cluster = await readOwnCluster(workerDir)
  if (cluster?.coordinator === undefined) return
  const { peer, name, addresses: before } = cluster.coordinator
  const { peerAt } = await import('../network/join-protocol.ts')
  if ((await peerAt({ addresses: [address], networkKey: await workerNetworkKey() })) !== peer)
    throw new NightshiftError('NS_E_JOIN', `the node at that address is not ${name}, which this machine belongs to`, {
      remedy: 'check the address with "nightshift status" there; to join another, run "nightshift down --leave" first'
    })
  const addresses = [`${address}/p2p/${peer}`, ...before.filter(known => known.includes('/p2p-circuit'))]
  await stopBackgroundNode('worker', workerDir)
  await writeOwnCluster(workerDir, { ...cluster, coordinator: { peer, name, addresses } })
}

/** Starts the worker of this machine, unless it runs. */
export async function ensureLocalWorker(): Promise<void> {
  const workerDir = dataDirectory('worker')
  if ((await runningNode('worker', workerDir)) === undefined) await startBackgroundNode('worker', workerDir)
}

/** Detaches the worker and reverts the settings that joining relaxed, so later coordinators do not inherit them. */
export async function leaveCluster(): Promise<void> {
  const workerDir = dataDirectory('worker')
  const { coordinator, before } = (await readOwnCluster(workerDir)) ?? {}
  await forgetOwnCluster(workerDir)
  // A worker that has crashed leaves the files that it had fetched.
  if (existsSync(commandScratch(workerDir))) await removeTree(commandScratch(workerDir))
  await removeFile(unisolatedMark(machineRoot()))
  if (coordinator === undefined) return
  await changeRules(workerDir, ({ profile, coordinators = {}, ...settings }) => {
    const { allow = [], deny = [] } = coordinators
    const allowed = new Set([...(before?.allow ?? []), ...allow.filter(one => one !== coordinator.peer)])
    return {
      profile: profile === 'always' && before?.profile !== 'always' ? undefined : profile,
      ...settings,
      coordinators: { ...coordinators, allow: [...allowed].filter(one => !deny.includes(one)) }
    }
  })
}

const CONNECT_MS = 15_000
const POLL_MS = 30

/**
 * The local worker's status, once a coordinator has admitted it or the wait times out.
 * @param awaited that coordinator's peer id; default: any
 */
export async function localWorkerStatus(awaited?: string): Promise<ServedWorkerStatus | undefined> {
  const endpoint = await readEndpoint(dataDirectory('worker'))
  if (endpoint === undefined) return undefined
  const client = new ApiClient(endpoint, 'worker')
  for (const end = Date.now() + CONNECT_MS; ; await delay(POLL_MS)) {
    const status = await client.get<ServedWorkerStatus>('/v1/computing/status')
    const isAdmitted = status.coordinators.some(({ peer, admitted }) => admitted && peer === (awaited ?? peer))
    if (isAdmitted || Date.now() > end) return status
  }
}
