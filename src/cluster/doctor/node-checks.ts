import { NightshiftError } from '../../model/errors.ts'
import { coordinatorLabel } from '../../model/invitation.ts'
import { counted, shortPeer } from '../../model/labels.ts'
import { ownerFile, readOwnerRules } from '../../node/owner-watch.ts'
import type { PeerIntroduction } from '../../protocol/transport.ts'
import { allowanceOf, IDLE_CONDITIONS } from '../../worker/owner/allowance.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import type { AuctionView } from '../../worker/state.ts'
import { formatTime, present, reasonText } from '../../util/format.ts'
import { broken, type Finding, note, ok, warning } from '../../model/findings.ts'
import { describeRestriction } from '../../model/restriction.ts'
import { isNewer, versionOfAgent } from '../../model/versions.ts'
import { medianValue } from '../../service/problems/checks.ts'
import { HOUR_MS } from '../../model/units.ts'

/** Compares the version that this node runs with the installed one and with those of its peers. */
export function checkVersions(
  peers: readonly PeerIntroduction[],
  running: string,
  installed: string
): readonly Finding[] {
  const findings: Finding[] = []
  if (running !== installed)
    findings.push(
      warning('VERSION_OLD', `the node runs version ${running}, and ${installed} is installed`, 'start it again')
    )
  const versions = peers.flatMap(({ peer, agent }) => {
    const version = versionOfAgent(agent)
    return version === undefined ? [] : [{ peer, version }]
  })
  const noteOthers = (code: string, age: string, others: typeof versions, remedy: string): void => {
    if (others[0] === undefined) return
    const example = `${shortPeer(others[0].peer)} ${others[0].version}`
    const text = `${others.length} of ${versions.length} peers run ${age} version, e.g. ${example}`
    findings.push(note(code, `${text}; this node runs ${running}`, remedy))
  }
  const newer = versions.filter(({ version }) => isNewer(version, running))
  noteOthers('PEERS_NEWER', 'a newer', newer, 'update Nightshift when it suits you')
  const older = versions.filter(({ version }) => isNewer(running, version))
  const remedy = 'ask their owners to update; on a coordinator, "nightshift node list" shows which'
  noteOthers('PEERS_OLDER', 'an older', older, remedy)
  if (findings.some(({ code }) => code !== 'PEERS_OLDER')) return findings
  const compared = versions.length === 0 ? '' : `, as new as that of ${counted(versions.length, 'peer')}`
  return [ok('VERSION', `version ${running}${compared}`), ...findings]
}

/** Checks for anything that blocks or limits a running worker. */
export function checkWorker(status: WorkerStatus, hasJoined = false): readonly Finding[] {
  const { platforms } = status
  return [
    checkOwnerRules(status),
    ...checkCoordinators(status, hasJoined),
    platforms.length === 0
      ? broken('NO_PLATFORM', 'no platform passed its self-test: no app can run here', 'fix the failed self-tests')
      : ok('PLATFORMS', `offers ${platforms.join(', ')}`)
  ]
}

function checkOwnerRules({ reason, state, until }: WorkerStatus): Finding {
  if (reason === undefined) return ok('OWNER_RULES', 'its owner lets it work')
  const text = `${reasonText(reason)}${until === undefined ? '' : `, until ${formatTime(until)}`}`
  const remedy =
    reason.code === 'OWNER_PAUSED' || reason.code === 'FINISHING'
      ? '"nightshift node resume" lets it work again'
      : 'if you do not want that, see "nightshift config list" and change it with "nightshift config set"'
  return state === 'reduced'
    ? note('OWNER_LIMITS', `runs at reduced capacity: ${text}`, remedy)
    : warning('OWNER_STOPS', `takes no work: ${text}`, remedy)
}

function checkCoordinators(status: WorkerStatus, hasJoined: boolean): readonly Finding[] {
  const { coordinators, coordinatorNames = {}, lentTo } = status
  const label = (peer: string): string => coordinatorLabel(peer, coordinatorNames[peer])
  const remedy =
    lentTo === undefined
      ? 'name one with --peer, and check that its address can be reached from here'
      : `ask whether ${lentTo.map(label).join(' or ')} runs; after a change of address you need a new invitation`
  const admitted = coordinators.filter(coordinator => coordinator.admitted).map(({ peer }) => label(peer))
  return [
    admitted.length > 0
      ? ok('COORDINATORS', `connected to ${counted(admitted.length, 'coordinator')}: ${admitted.join(', ')}`)
      : broken(
          'NO_COORDINATOR',
          'no coordinator to work for is connected',
          hasJoined ? 'run "nightshift up" on the first machine, and check that it can be reached from here' : remedy
        ),
    ...coordinators.flatMap(({ peer, restrictions = [] }) =>
      restrictions.map(restriction =>
        warning(
          restriction.reason.code,
          `at ${label(peer)}, this machine is ${describeRestriction(restriction)}`,
          'the operator of that coordinator can lift it with ' +
            `"nightshift node ${restriction.reason.code === 'NOT_INVITED' ? 'admit' : 'pardon'} ${status.peerId}"`
        )
      )
    ),
    ...coordinators.flatMap(({ peer, rejection }) =>
      rejection === undefined
        ? []
        : [
            warning(
              'COORDINATOR_REFUSED',
              `the worker rejected coordinator ${label(peer)}: ${reasonText(rejection)}`,
              '"nightshift wallet peers --worker" shows how each coordinator treated this worker'
            )
          ]
    )
  ]
}

/** Checks that a stopped worker's settings are valid and would allow work now. */
export async function checkOwnerFile(dataDir: string, now: number): Promise<readonly Finding[]> {
  try {
    const rules = await readOwnerRules(ownerFile(dataDir))
    const machine = { cores: 1, memoryMiB: 1024, tasks: 1 }
    const { takesWork, reason } = allowanceOf(rules, machine, IDLE_CONDITIONS, undefined, now)
    return takesWork || reason === undefined
      ? []
      : [note('OWNER_STOPS', `it would take no work now: ${reasonText(reason)}`, 'see "nightshift config list"')]
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    return [broken('OWNER_CONFIG', error.message, error.remedy)]
  }
}

/** An auction round as recorded by a worker. */
export type SeenAuction = Pick<AuctionView, 'at' | 'state' | 'reason' | 'lostOn'>

/** Minimum sample size for an auction finding. */
const MIN_AUCTIONS = 3

/** Remedies by the term of the score on which auctions were lost. */
const AUCTION_REMEDIES: Readonly<Record<string, string>> = {
  price: 'ask for less with "nightshift config set price.level", if it is worth it to you',
  time:
    'others are expected to finish sooner: ' +
    'more --slots do not help, faster cores and a faster network do; a lower price makes up for it',
  failure:
    'tasks on this worker often did not finish: ' +
    'keep the worker running while it has work, and see its log for what failed',
  executions: 'results of others need fewer checks: that improves with every result of this worker that is found right'
}

/** Summarizes the last hour, with a finding for each frequent cause of losing or not bidding. */
export function checkAuctions(all: readonly SeenAuction[], now: number): readonly Finding[] {
  const seen = all.filter(({ at }) => at > now - HOUR_MS)
  if (seen.length === 0)
    return [
      note(
        'NO_AUCTIONS',
        'saw no auction in the last hour',
        'no connected coordinator had work to sell that fits what this worker offers now; ' +
          'name more coordinators with --peer'
      )
    ]
  const inState = (state: SeenAuction['state']) => seen.filter(auction => auction.state === state)
  const [won, unneeded, open] = [inState('won'), inState('unneeded'), inState('bid')]
  const lost = groups(inState('lost'), ({ lostOn, reason }) => lostOn?.term ?? codeOf(reason))
  const notEntered = groups(inState('no-bid'), ({ reason }) => codeOf(reason))
  const isSignificant = ([, auctions]: Group): boolean =>
    auctions.length >= MIN_AUCTIONS && auctions.length > won.length
  const parts = present(
    `won ${won.length}`,
    ...lost.map(([term, auctions]) => `lost ${auctions.length} on ${term}${marginText(auctions)}`),
    ...notEntered.map(([code, auctions]) => `did not bid in ${auctions.length} (${code})`),
    unneeded.length > 0 && `was not needed in ${unneeded.length}`,
    open.length > 0 && `waits for the outcome of ${open.length}`
  )
  return [
    ok('AUCTIONS', `saw ${counted(seen.length, 'auction')} in the last hour: ${parts.join(', ')}`),
    ...lost
      .filter(isSignificant)
      .map(([term, auctions]) =>
        warning(
          'AUCTIONS_LOST',
          `lost ${auctions.length} of ${seen.length} auctions on ${term}${marginText(auctions)}`,
          AUCTION_REMEDIES[term] ?? `see "nightshift job explain" on the coordinator for what ${term} means there`
        )
      ),
    ...notEntered
      .filter(isSignificant)
      .map(([code, auctions]) =>
        note(
          'AUCTIONS_NOT_ENTERED',
          `did not bid in ${auctions.length} of ${seen.length} auctions: ${auctions[0]?.reason?.text ?? code} (${code})`
        )
      )
  ]
}

type Group = readonly [key: string, auctions: readonly SeenAuction[]]

/** The largest group comes first. */
function groups(auctions: readonly SeenAuction[], keyOf: (auction: SeenAuction) => string): readonly Group[] {
  const found = new Map<string, SeenAuction[]>()
  for (const auction of auctions) {
    const key = keyOf(auction)
    found.set(key, [...(found.get(key) ?? []), auction])
  }
  return [...found].sort(([, a], [, b]) => b.length - a.length)
}

function marginText(auctions: readonly SeenAuction[]): string {
  const known = auctions.map(({ lostOn }) => lostOn?.perMille).filter(value => value !== undefined)
  const median = medianValue(known)
  return median === undefined ? '' : ` by ${Math.round(median / 10)} %${known.length > 1 ? ' (median)' : ''}`
}

function codeOf(reason: SeenAuction['reason']): string {
  return reason?.code ?? 'no reason given'
}

/** Reports the containers and GPUs that a running worker keeps from other people. */
export function checkWithheld({ containersRefused: containers, gpusRefused: gpus }: WorkerStatus): readonly Finding[] {
  const findings: Finding[] = []
  if (containers !== undefined)
    findings.push(note('EXPOSURE', `it runs no containers of other people: ${containers.text}`, containers.remedy))
  if (gpus !== undefined) findings.push(note('GPU', `it lends no GPU to other people: ${gpus.text}`, gpus.remedy))
  return findings
}
