// The checks that both `doctor` and a running coordinator make.
import { readdir } from 'node:fs/promises'
import type { CoordinatorAccess } from '../../coordinator/access/coordinator-access.ts'
import type { OfflineMachine } from '../../coordinator/reports/views.ts'
import { freeBytes, RESERVE_BYTES } from '../../fs/disk-reserve.ts'
import { broken, type Finding, note, ok, warning } from '../../model/findings.ts'
import { counted, shortPeer } from '../../model/labels.ts'
import type { Reachability } from '../../model/machine.ts'
import { sharedAddressRemedy, sharedAddressText } from '../../model/shared-address.ts'
import { GIB } from '../../model/units.ts'
import type { PeerIntroduction, UnreachedPeer } from '../../protocol/transport.ts'
import { formatBytes, formatDuration } from '../../util/format.ts'
import { openFileLimitOf } from '../../util/open-files.ts'

/** A coordinator needs a socket per peer, plus its database files. */
const MIN_OPEN_FILES = 4096
/** Above this fraction of the file descriptor limit, connections will soon fail. */
const MAX_FD_USAGE = 0.8

export async function checkSpace(dir: string): Promise<Finding> {
  const free = await freeBytes(dir)
  const remedy = 'free space on that disk, or move the data directory with --data'
  if (free < RESERVE_BYTES)
    return broken('DISK_FULL', `${formatBytes(free)} are free for ${dir}: the database may fail to write`, remedy)
  return free < GIB
    ? warning('DISK_LOW', `${formatBytes(free)} are free for ${dir}`, remedy)
    : ok('DISK_SPACE', `${formatBytes(free)} are free`)
}

/** Checks the file descriptor limit and, for a running node, its usage. */
export async function checkOpenFiles(pid: number | undefined): Promise<readonly Finding[]> {
  if (process.platform !== 'linux') return []
  const dir = `/proc/${pid ?? 'self'}`
  const limit = openFileLimitOf(pid)
  if (limit === undefined)
    return [note('OPEN_FILES', 'how many files the node may open is not known: it runs as another user')]
  const used = pid === undefined ? 0 : (await readdir(`${dir}/fd`).catch(() => [])).length
  const text = `${used === 0 ? '' : `${used} of `}${limit === Infinity ? 'unlimited' : limit} files may be open`
  const remedy = 'raise the limit: "ulimit -n 65536" before its start, or LimitNOFILE in its service'
  if (used > limit * MAX_FD_USAGE) return [broken('OPEN_FILES', `${text}: connections will be refused`, remedy)]
  return [limit < MIN_OPEN_FILES ? warning('OPEN_FILES', text, remedy) : ok('OPEN_FILES', text)]
}

/** The fields of `GET /v1/computing/reachability` used here. */
export interface DialResult extends Pick<Reachability, 'dialable'> {
  readonly addresses?: readonly (Pick<Reachability['addresses'][number], 'address' | 'dialable'> & {
    readonly reason?: string
  })[]
  readonly relay?: unknown
}

/** Only a coordinator must be dialable; workers connect outbound. */
export function checkReachability(
  { dialable, addresses = [], relay }: DialResult,
  role: 'coordinator' | 'worker'
): Finding {
  if (dialable === true) {
    const reached = addresses.filter(address => address.dialable === true).map(({ address }) => address)
    return ok('DIALABLE', `others can dial this node at ${reached.join(', ')}`)
  }
  if (dialable === 'unknown')
    return note(
      'DIALABLE_UNKNOWN',
      'whether others can dial this node is not known yet: no peer has tried',
      'stay connected to a peer for a while'
    )
  const failed = addresses.find(address => address.dialable === false)
  const where = failed === undefined ? '' : ` at ${failed.address}`
  const why = failed?.reason === undefined ? '' : `: ${failed.reason}`
  const text = `others cannot dial this node${where}${why}`
  const hasRelay = relay !== undefined && relay !== null
  if (role === 'worker')
    return note(
      'NOT_DIALABLE',
      `${text}; a worker dials out itself, so this is harmless${hasRelay ? ', and it has a relay' : ''}`
    )
  if (hasRelay)
    return note('NOT_DIALABLE', `${text}; it is reachable through a relay`, 'forward its port for faster transfers')
  return broken(
    'NOT_DIALABLE',
    text,
    'open and forward the TCP port of --listen to this machine, or let workers on the local network find it'
  )
}

/** Warns about configured peers that are not connected. */
export function checkUnreached(unreached: readonly UnreachedPeer[], now: number): readonly Finding[] {
  return unreached.map(peer =>
    warning(
      'PEER_UNREACHED',
      unreachedText(peer, now),
      peer.remedy ?? 'check that the node there runs and that its address is right'
    )
  )
}

/** The protocol tolerates clock skew, but schedules, receipts and TLS certificates do not. */
const MAX_CLOCK_SKEW_MS = 5000

/** Compares this machine's clock with the median of its peers' clocks. */
export function checkClock(peers: readonly PeerIntroduction[]): Finding {
  const known = peers.map(({ clockAheadMs }) => clockAheadMs).filter(ms => ms !== undefined)
  const aheadMs = medianValue(known)
  if (aheadMs === undefined)
    return note(
      'CLOCK_UNKNOWN',
      peers.length === 0 ? 'no peer is connected to compare the clock with' : 'no connected peer tells the time'
    )
  const whose =
    `${known.length === 1 ? 'that of the one peer' : `the median of ${known.length} peers' clocks`} ` + 'connected'
  if (Math.abs(aheadMs) <= MAX_CLOCK_SKEW_MS)
    return ok('CLOCK', `its clock is within ${(Math.abs(aheadMs) / 1000).toFixed(1)} s of ${whose}`)
  return warning(
    'CLOCK_DRIFT',
    `this machine's clock is ${formatDuration(Math.abs(aheadMs))} ${aheadMs > 0 ? 'behind' : 'ahead of'} ${whose}`,
    'enable NTP: "timedatectl set-ntp true"; if this clock is right, the peers\' clocks are wrong'
  )
}

export function medianValue(values: readonly number[]): number | undefined {
  return [...values].sort((a, b) => a - b)[Math.floor(values.length / 2)]
}

export function checkCoordinator(status: ReturnType<CoordinatorAccess['status']>): readonly Finding[] {
  const { condition, workers, away, sharedAddress } = status
  const remedy = 'if no other process has the newer ledger: "nightshift ledger adopt-receipts"'
  return [
    ...away.map(machine => checkAway(machine, Date.now())),
    ...(condition === undefined ? [] : [broken(condition.code, condition.text, remedy)]),
    ...(sharedAddress === undefined
      ? []
      : [note('SHARED_ADDRESS', sharedAddressText(sharedAddress), sharedAddressRemedy(sharedAddress))]),
    workers > 0
      ? ok('WORKERS', `${counted(workers, 'worker')} connected`)
      : note(
          'NO_WORKERS',
          'no worker is connected',
          '"nightshift up" starts one on this machine; "nightshift status" says how others connect'
        )
  ]
}

function checkAway(machine: OfflineMachine, now: number): Finding {
  const text = `a machine is away: ${machineAwayText(machine, now)}`
  const remedy = 'check that it is on and that "nightshift service status" there says that its worker runs'
  return machine.own ? warning('MACHINE_AWAY', text, remedy) : note('MACHINE_AWAY', text, remedy)
}

/** "nas (uD1rf2nh), yours, for 3 h 5 min" */
export function machineAwayText({ name, peer, own, since }: OfflineMachine, now: number): string {
  const who = name === '' ? shortPeer(peer) : `${name} (${shortPeer(peer)})`
  return `${who}${own ? ', yours' : ''}, for ${formatDuration(now - since)}`
}

/** Explains why a configured peer is not connected. */
export function unreachedText({ addresses, why, since }: UnreachedPeer, now: number): string {
  return `not connected to ${addresses.join(' or ')}, for ${formatDuration(now - since)}: ${why}`
}
