import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ApiClient } from '../sdk/client/api-client.ts'
import { readEndpoint } from '../server/api/endpoint.ts'
import type { ServedWorkerStatus } from '../server/api/worker.ts'
import { NightshiftError } from '../model/errors.ts'
import { machineName } from '../model/machine.ts'
import type { OwnerSettings } from '../model/owner-rules.ts'
import { loadIdentity } from '../network/identity.ts'
import { type JoinCode, readJoinCode } from '../network/join-code.ts'
import type { Joined } from '../network/joining.ts'
import { writeNetworkKey } from '../network/network-key.ts'
import { forgetOwnCluster, networkKeyFile, readOwnCluster, writeOwnCluster } from '../node/own-cluster.ts'
import { ownerFile, writeOwnerSettings, writtenSettings } from '../node/owner-watch.ts'
import { dataFolder, machineRoot, unisolatedMark } from '../util/paths.ts'
import { privateFolder } from '../fs/private-folder.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { runningNode, startBackgroundNode, stopBackgroundNode, stopNodeProcess } from './node-process.ts'

/** What this machine is among those of its owner: the first one, with the coordinator, or one that joined another. */
type MachinePlace = { readonly kind: 'first' } | { readonly kind: 'joined'; readonly coordinator: string }

/** Undefined before the first `up` or `join`. */
export async function placeHere(): Promise<MachinePlace | undefined> {
  const cluster = await readOwnCluster(dataFolder('worker'))
  if (cluster === undefined) return undefined
  const { beside, coordinator } = cluster
  return beside === undefined
    ? { kind: 'joined', coordinator: coordinator?.name ?? 'another machine' }
    : { kind: 'first' }
}

/**
 * Starts the coordinator and the worker of this machine, unless they run. The worker joins as every other machine does;
 * and each of the two finds the other's content in its folder.
 * If either fails, neither is left running, except one that ran before.
 */
export async function startFirstMachine(name?: string, signal?: AbortSignal): Promise<void> {
  const [coordinatorDir, workerDir] = [dataFolder('coordinator'), dataFolder('worker')]
  await Promise.all([privateFolder(coordinatorDir), privateFolder(workerDir)])
  const hasCoordinator = (await runningNode('coordinator', coordinatorDir)) !== undefined
  const hasWorker = (await runningNode('worker', workerDir)) !== undefined
  if (!hasCoordinator) await configureCoordinator(coordinatorDir, workerDir)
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

async function configureCoordinator(coordinatorDir: string, workerDir: string): Promise<void> {
  // one that served others before stays open to them
  const isNew = !existsSync(join(coordinatorDir, 'identity.key'))
  const key = networkKeyFile(coordinatorDir)
  // a first start that failed, as on a full disk, has left one
  if (isNew && !existsSync(key)) await writeNetworkKey(key, randomBytes(32))
  await writeOwnCluster(coordinatorDir, {
    ownOnly: isNew || (await readOwnCluster(coordinatorDir))?.ownOnly === true,
    beside: { peer: (await loadIdentity(workerDir)).peerId, dataDir: workerDir }
  })
}

async function joinLocalCoordinator(starting: Promise<unknown> | undefined, name?: string): Promise<void> {
  const before = await readOwnCluster(dataFolder('worker'))
  await Promise.all([starting, before === undefined && preloadJoining()])
  const coordinatorDir = dataFolder('coordinator')
  const address = `/ip4/127.0.0.1/tcp/${(await readFile(join(coordinatorDir, 'port'), 'utf8')).trim()}`
  // it has joined at an earlier start, and the coordinator remembers that
  const { peerId } = await loadIdentity(coordinatorDir)
  if (name === undefined && before?.coordinator?.addresses[0] === `${address}/p2p/${peerId}`) return
  await enter({ ...readJoinCode((await newJoinCode()).code), addresses: [address] }, name, coordinatorDir)
}

const SPAWN_MS = 50

/** Loads libp2p while the nodes start. Loading blocks this process, so it first lets them be spawned. */
async function preloadJoining(): Promise<void> {
  await delay(SPAWN_MS)
  await import('../network/joining.ts')
}

/** Whether the owner has agreed to run their own jobs on this machine without a sandbox. */
export function runsUnsandboxed(): boolean {
  return existsSync(unisolatedMark(machineRoot()))
}

/** Records that decision. Nodes read it when they start, so a change stops those of `up` and `join`. */
export async function setUnsandboxed(isAllowed: boolean): Promise<void> {
  if (isAllowed === runsUnsandboxed()) return
  const place = await placeHere()
  if (place !== undefined) await stopBackgroundNode('worker', dataFolder('worker'))
  if (place?.kind === 'first') await stopBackgroundNode('coordinator', dataFolder('coordinator'))
  if (!isAllowed) return await removeFile(unisolatedMark(machineRoot()))
  await privateFolder(dataFolder('worker'))
  await writeFile(unisolatedMark(machineRoot()), '', { mode: 0o600 })
}

/** A code with which other machines join the coordinator of this one. */
export async function newJoinCode(lifeMs?: number): Promise<{ readonly code: string; readonly endsAt: number }> {
  const endpoint = await runningNode('coordinator', dataFolder('coordinator'))
  if (endpoint === undefined)
    throw new NightshiftError('NS_E_NO_COORDINATOR', 'no coordinator runs on this machine, so that none can join it', {
      remedy: '"nightshift up" starts one; on a machine that joined another, ask that one for a code'
    })
  return await new ApiClient(endpoint).post('/v1/computing/join-codes', { lifeMs })
}

/**
 * Has the worker of this machine join a coordinator, and writes all that it must know into its folder.
 * @param name what this machine is called; default its host name, or what it was called before
 * @param besides data folder of the coordinator, where it is on this machine
 */
async function enter(code: JoinCode, name?: string, besides?: string): Promise<Joined> {
  const workerDir = dataFolder('worker')
  const known = await readOwnCluster(workerDir)
  const own = name === undefined ? known?.name : machineName(name)
  const { profile, coordinators } = await writtenSettings(ownerFile(workerDir))
  // libp2p is large, and only the first start needs it
  const { joinCoordinator } = await import('../network/joining.ts')
  const joined = await joinCoordinator(code, {
    identity: await loadIdentity(workerDir),
    name: own ?? hostname(),
    signal: new AbortController().signal
  })
  if (code.networkKey !== undefined) await writeNetworkKey(networkKeyFile(workerDir), code.networkKey)
  await writeOwnCluster(workerDir, {
    name: own,
    before: known === undefined ? { profile, allow: coordinators?.allow ?? [] } : known.before,
    coordinator: {
      peer: joined.peer,
      name: joined.name,
      addresses: code.addresses.map(address => `${address}/p2p/${joined.peer}`)
    },
    beside: besides === undefined ? undefined : { peer: joined.peer, dataDir: besides }
  })
  await changeRules(workerDir, settings => ({
    // all of the machine is there for its owner's jobs, as far as the owner has not said otherwise
    profile: 'always',
    ...settings,
    coordinators: { ...settings.coordinators, allow: [joined.peer] }
  }))
  return joined
}

async function changeRules(workerDir: string, change: (settings: OwnerSettings) => OwnerSettings): Promise<void> {
  const file = ownerFile(workerDir, {})
  const before = await writtenSettings(file)
  const after = change(before)
  if (JSON.stringify(after) !== JSON.stringify(before)) await writeOwnerSettings(file, after)
}

/**
 * Joins the coordinator that a code comes from. What the worker needs from then on is in its folder; it is not started.
 * @throws NS_E_JOIN when the code is not taken, or when this machine belongs to another coordinator
 */
export async function joinWith(text: string, name?: string): Promise<Joined> {
  const code = readJoinCode(text)
  const workerDir = dataFolder('worker')
  const before = await readOwnCluster(workerDir)
  if (before?.beside !== undefined)
    throw new NightshiftError('NS_E_JOIN', 'this machine has a coordinator of its own, from "nightshift up"', {
      remedy:
        '"nightshift down --leave" ends it and keeps its jobs; then join again. ' +
        `But if another machine uses ${machineRoot()} too, set NIGHTSHIFT_DATA to a directory for this one instead`
    })
  const isSame = before?.coordinator?.addresses.some(known =>
    code.addresses.some(address => known.startsWith(`${address}/`))
  )
  if (before !== undefined && isSame !== true)
    throw new NightshiftError(
      'NS_E_JOIN',
      `this machine belongs to ${before.coordinator?.name ?? 'another one'} already`,
      { remedy: '"nightshift down --leave" takes it out there; then join again' }
    )
  if (before === undefined && (await runningNode('worker', workerDir)) !== undefined)
    throw new NightshiftError('NS_E_JOIN', 'this machine works for others already: a worker runs on it', {
      remedy: 'end it first, in its terminal or with "nightshift service uninstall worker"'
    })
  await stopBackgroundNode('worker', workerDir)
  await privateFolder(workerDir)
  return await enter(code, name)
}

/** Starts the worker of this machine, unless it runs. */
export async function startWorkerHere(): Promise<void> {
  const workerDir = dataFolder('worker')
  if ((await runningNode('worker', workerDir)) === undefined) await startBackgroundNode('worker', workerDir)
}

/** The worker does not belong to its coordinator any more. What joining lent is not for those it works for next. */
export async function leaveCluster(): Promise<void> {
  const workerDir = dataFolder('worker')
  const { coordinator, before } = (await readOwnCluster(workerDir)) ?? {}
  await forgetOwnCluster(workerDir)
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
const LOOK_MS = 30

/** What the worker of this machine does, as soon as it is known to its coordinator; else after a while. */
export async function workerHere(): Promise<ServedWorkerStatus | undefined> {
  const endpoint = await readEndpoint(dataFolder('worker'))
  if (endpoint === undefined) return undefined
  const client = new ApiClient(endpoint, 'worker')
  for (const end = Date.now() + CONNECT_MS; ; await delay(LOOK_MS)) {
    const status = await client.get<ServedWorkerStatus>('/v1/computing/status')
    if (status.coordinators.some(({ admitted }) => admitted) || Date.now() > end) return status
  }
}
