import { isLendable } from '../model/machine.ts'
import type { Exposure } from '../model/task.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import type { WorkerState } from './state.ts'

// Why a worker keeps its containers or GPUs from a job. Bids, offers and the owner's status all take their answer from
// here, so that both sides see the same cause and remedy.

/** Whose job is asking: a coordinator's owner, or one of its members. */
export interface Requester {
  /** undefined for any coordinator that is not the owner's */
  readonly peer?: string
  readonly isMember?: boolean
}

function isOwner(state: WorkerState, { peer, isMember = false }: Requester): boolean {
  return peer !== undefined && !isMember && coordinatorPolicy(state, peer).hasOwnerAccess
}

const NOT_ALLOWED_BY_LENDER: Exposure = {
  text: 'a hostile container can freeze the machine, and its owner has not agreed to that for this coordinator',
  remedy: 'run "nightshift lend INVITATION --containers-of-others"'
}

/** `nightshift lend` asks for each coordinator. Without a peer, the question is whether any has consent. */
function lacksLendersConsent({ config: { lentTo } }: WorkerState, { peer }: Requester): boolean {
  if (lentTo === undefined) return false
  const asking = peer === undefined ? [...lentTo.values()] : [lentTo.get(peer)]
  return !asking.some(coordinator => coordinator?.containers === true)
}

/** Returns the reason if this machine runs no containers for the requester. */
export function whyNoContainers(state: WorkerState, requester: Requester): Exposure | undefined {
  const { containerFailure, exposure, exposureRemedy = '', isPrivate = false } = state.offered
  if (containerFailure !== undefined) return containerFailure
  if (lacksLendersConsent(state, requester)) return NOT_ALLOWED_BY_LENDER
  const isInPrivateNetwork = isPrivate && requester.peer !== undefined && requester.isMember !== true
  if (isInPrivateNetwork || isOwner(state, requester)) return undefined
  return exposure === undefined ? undefined : { text: exposure, remedy: exposureRemedy }
}

export const GPUS_NEED_ENGINE: Exposure = {
  text: "other people's jobs need Docker or Podman for that",
  remedy:
    'install one and restart the worker, for example: ' +
    '"sudo apt install podman && systemctl --user enable --now podman.socket"'
}

/** Returns the reason if the requester's containers cannot get this machine's GPUs. */
export function whyNoContainerGpus(state: WorkerState, requester: Requester): Exposure | undefined {
  const { obstacle, ownerOnly = false } = state.offered.containerGpus ?? {}
  if (obstacle !== undefined) return { text: obstacle, remedy: 'fix that, and restart the worker' }
  return ownerOnly && !isOwner(state, requester) ? GPUS_NEED_ENGINE : undefined
}

/** Graphics of other vendors are in most desktops, and nobody expects them to be lent. */
const COMPUTE_VENDORS = /nvidia|amd|radeon/i

/** Returns the reason if this machine has GPUs and offers the requester none. */
export function whyNoGpus(state: WorkerState, requester: Requester): Exposure | undefined {
  const { gpus } = state.machine.hardware
  if (!gpus.some(isLendable)) {
    const gpu = gpus.find(({ model }) => COMPUTE_VENDORS.test(model))
    if (gpu === undefined) return undefined
    return { text: `${gpu.model}: ${gpu.unusable ?? 'it has no driver'}`, remedy: 'fix that, and restart the worker' }
  }
  const runsHostApps = isOwner(state, requester) && state.offered.platforms.includes('host')
  const undeliverable = runsHostApps ? undefined : whyUndeliverable(state, requester)
  if (undeliverable !== undefined || state.owner.allowance.gpus) return undeliverable
  const when = state.owner.rules?.gpu === 'never' ? 'never' : 'only while the machine is idle'
  return { text: `its owner lends GPUs ${when}`, remedy: 'run "nightshift config set gpu always"' }
}

function whyUndeliverable(state: WorkerState, requester: Requester): Exposure | undefined {
  const refusal = whyNoContainers(state, requester)
  if (refusal === undefined) return whyNoContainerGpus(state, requester)
  return { text: 'GPUs are lent only to containers, which it does not run', remedy: refusal.remedy }
}

/** Below the limit of a reason's text in a message. */
const MAX_EXPLANATION_CHARS = 400

/** What a coordinator is told about the containers and GPUs that it is not offered. */
export function explainWithheld(state: WorkerState, peer: string): { whyNoContainers?: string; whyNoGpus?: string } {
  const { containerFailure } = state.offered
  const explain = ({ text, remedy }: Exposure): string => {
    // the details of a failure can name paths of this machine
    const isPrivate = remedy === containerFailure?.remedy
    const said = isPrivate
      ? 'containers are turned off or fail there: "nightshift status" on that machine says what to do'
      : `${text} (on that machine, ${remedy})`
    return said.slice(0, MAX_EXPLANATION_CHARS)
  }
  const containers = whyNoContainers(state, { peer })
  const gpus = whyNoGpus(state, { peer })
  return {
    ...(containers === undefined ? {} : { whyNoContainers: explain(containers) }),
    ...(gpus === undefined ? {} : { whyNoGpus: explain(gpus) })
  }
}
