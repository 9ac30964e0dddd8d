import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import { NightshiftError } from '../../model/errors.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import type { ApiClient } from '../client/api-client.ts'
import { isUnisolated, staysInContainer } from '../client/isolation.ts'
import type { Frontend } from '../frontend.ts'
import { requireApproval } from './approve.ts'
import { warnIfUnsandboxed } from './sandbox-warning.ts'
import { FULL_ACCESS } from './store.ts'

/**
 * Requires full access for directories that go to a local cluster without a sandbox.
 * @param client of a running cluster, which keeps the isolation it started with; omit it for one about to start
 */
export async function approveForCluster(
  frontend: Frontend,
  blocks: readonly (string | BlockDirectory)[],
  client?: Pick<ApiClient, 'dataDir'>
): Promise<void> {
  if (client === undefined ? (await detectIsolation()) === 'namespaces' : !(await isUnisolated(client))) return
  const risk = 'would run in a cluster that was started without isolation: it can do everything you can'
  for (const block of blocks)
    if (typeof block !== 'string' && !staysInContainer(block))
      await requireApproval(frontend, block.dir, [{ id: FULL_ACCESS, risk }])
}

/**
 * Asks each time before this process runs an app without a sandbox.
 * @throws NS_E_ISOLATION unless the user agrees, or `isAllowed` by an option
 */
export async function confirmUnsandboxed(frontend: Frontend, app: string, isAllowed: boolean): Promise<void> {
  if ((await detectIsolation()) === 'namespaces') return
  await warnIfUnsandboxed(frontend)
  if (isAllowed || (await frontend.confirm(`Run ${app} all the same?`)) === true) return
  throw new NightshiftError('NS_E_ISOLATION', `${app} does not run, because this machine cannot isolate it`, {
    remedy: 'install the package "bubblewrap"; or, if you trust the app as yourself, add --allow-process-isolation'
  })
}

/**
 * Asks before adding a user to an unsandboxed cluster, because their jobs will run without a prompt.
 * @param isAllowed the owner approved with an option
 * @throws NS_E_ISOLATION without approval
 */
export async function confirmUnsandboxedUser(
  frontend: Frontend,
  client: Pick<ApiClient, 'dataDir'>,
  id: string,
  isAllowed: boolean
): Promise<void> {
  if (isAllowed || !(await isUnisolated(client))) return
  frontend.say(`this cluster was started without isolation: jobs of ${id} could do everything you can`)
  if ((await frontend.confirm('Do you trust them as yourself?')) === true) return
  throw new NightshiftError('NS_E_ISOLATION', `${id} is not added, because this cluster cannot isolate their apps`, {
    remedy: 'start it again with bubblewrap; or, if you trust them as yourself, add --allow-process-isolation'
  })
}
