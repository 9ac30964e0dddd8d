import { readOwnCluster } from '../node/own-cluster.ts'
import { dataDirectory } from '../util/paths.ts'

/** This machine's role in its owner's cluster: it hosts the coordinator, or has joined one. */
type MachineRole = { readonly kind: 'first' } | { readonly kind: 'joined'; readonly coordinator: string }

/** Undefined before the first `up` or `join`. */
export async function localMachineRole(): Promise<MachineRole | undefined> {
  const cluster = await readOwnCluster(dataDirectory('worker'))
  if (cluster === undefined) return undefined
  const { beside, coordinator } = cluster
  return beside === undefined
    ? { kind: 'joined', coordinator: coordinator?.name ?? 'another machine' }
    : { kind: 'first' }
}

/** Whether the last `up` had --no-worker. */
export async function runsWithoutWorker(): Promise<boolean> {
  return (await readOwnCluster(dataDirectory('coordinator')))?.noWorker === true
}
