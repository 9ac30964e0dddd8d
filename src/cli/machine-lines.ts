import type { ServedWorkerStatus } from '../api/worker.ts'
import { counted } from '../model/labels.ts'
import type { WorkerStatus } from '../worker/reports.ts'
import { formatBytes, formatDuration, present, reasonText } from '../util/format.ts'

/** Describes the local worker's capacity, or why it takes no work. */
export function workerLine(status: (WorkerStatus & Pick<ServedWorkerStatus, 'failedSelfTests'>) | undefined): string {
  if (status === undefined) return 'the worker of this machine has ended: "nightshift doctor" says why'
  const { state, reason, allowance, coordinators } = status
  if (!coordinators.some(({ admitted }) => admitted))
    return 'this machine is ready to work, and does not reach its coordinator yet: "nightshift status" says why'
  if (reason !== undefined && (state === 'suspended' || state === 'finishing' || state === 'draining'))
    return `this machine takes no work now: ${reasonText(reason)}`
  const failure = status.failedSelfTests?.['host']
  if (failure !== undefined) return `this machine cannot run commands; "nightshift doctor" says more. ${failure}`
  const cores = Math.round(allowance.cores * 10) / 10
  return (
    `this machine works: ${cores === 1 ? 'a core' : `${cores} cores`} and ` +
    `${formatBytes(allowance.memoryMiB * 1024 * 1024)} for your jobs, ${counted(allowance.tasks, 'task')} at a time`
  )
}

/** For a machine that has just joined. */
export const SHARING_LINE =
  "  while it runs the first machine's commands it can read their project and programs, except well-known credentials"

/** The join command for another machine. The echo builtin keeps the code out of process listings. */
export function nextMachineLines({ code, endsAt }: { code: string; endsAt: number }): readonly string[] {
  return [
    'To add another machine, install Nightshift there and run:',
    `  echo ${code} | nightshift join -`,
    `  (for ${formatDuration(endsAt - Date.now())}, on as many machines as you like; ` +
      '"nightshift join --new" prints another)',
    '  While it runs your commands it can read their project and programs, except well-known credentials.'
  ]
}

/** Hints for starting the node at boot and stopping it. */
export function lifecycleHints(role?: 'worker'): readonly string[] {
  const resumes = role === 'worker' ? 'starts it again' : 'resumes your jobs'
  return [
    '  nightshift service install                   start it at boot',
    `  nightshift down                              stop it; "nightshift up" ${resumes}`
  ]
}

/**
 * Join commands for a coordinator's addresses, non-loopback first.
 * @param who.ownOnly the coordinator accepts only own workers
 */
export function joinLines(
  addresses: readonly string[],
  who: { readonly ownOnly: boolean; readonly admitsAnyone: boolean }
): readonly string[] {
  if (who.ownOnly) return ['  other machines join with a code: "nightshift join --new" prints one']
  const isLocal = (address: string): boolean => /^\/(ip4\/127\.|ip6\/::1\/|dns[46]?\/localhost\/)/.test(address)
  const line = (label: string, address: string): string => `  ${label}: nightshift worker --peer ${address}`
  const others = addresses.filter(address => !isLocal(address))
  return present(
    ...others.map(address => line('other machines join with', address)),
    ...addresses.filter(isLocal).map(address => line('workers on this machine join with', address)),
    !who.admitsAnyone && '  such a worker gets work once you have let it in with "nightshift node admit PEER"',
    others.length > 0 && '  volunteers get in by themselves with an invitation: "nightshift invite" prints one',
    others.length === 0 &&
      addresses.length > 0 &&
      '  other machines cannot join: it listens on this one only. "nightshift coordinator" starts one that they can'
  )
}
