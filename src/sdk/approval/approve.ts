import { realpath } from 'node:fs/promises'
import { NightshiftError } from '../../model/errors.ts'
import type { Frontend } from '../frontend.ts'
import { BUILD_CAPABILITIES, type Capability, declaredCapabilities } from './capabilities.ts'
import { allowlistedPaths, FULL_ACCESS, grantedTo, recordApproval, TRUSTED_PATHS_ENV } from './store.ts'

/**
 * Lets an app directory or a template use capabilities. One prompt covers all that it declares. The approval
 * survives edits, until they need a capability that was not granted.
 * @param needed a function, if finding out costs requests
 * @throws NS_E_ISOLATION if the user declines or cannot be asked
 */
export async function requireApproval(
  frontend: Frontend,
  path: string,
  needed: readonly Capability[] | (() => Promise<readonly Capability[]>)
): Promise<void> {
  if (typeof needed !== 'function' && needed.length === 0) return
  const granted = await grantedTo(path)
  if (granted.includes(FULL_ACCESS)) return
  const isMissing = ({ id }: Capability): boolean => !granted.includes(id)
  const missing = (typeof needed === 'function' ? await needed() : needed).filter(isMissing)
  if (missing.length === 0) return
  const asked = [...missing, ...(await declaredCapabilities(path)).filter(isMissing)]
  await prompt(frontend, path, asked)
  await recordApproval(path, [...new Set([...granted, ...asked.map(({ id }) => id)])])
}

/** Call before running a directory's build steps, which are not sandboxed. */
export async function approveBuild(frontend: Frontend, dir: string, of: 'image' | 'packages'): Promise<void> {
  await requireApproval(frontend, dir, [BUILD_CAPABILITIES[of]])
}

/**
 * Approves a file that downloads may replace, such as a receipt. Nothing is stored; `TRUSTED_PATHS_ENV` must list it
 * exactly.
 */
export async function approveOnce(frontend: Frontend, file: string, needed: readonly Capability[]): Promise<void> {
  if (needed.length > 0 && !allowlistedPaths().includes(await realpath(file).catch(() => file)))
    await prompt(frontend, file, needed)
}

async function prompt(frontend: Frontend, path: string, capabilities: readonly Capability[]): Promise<void> {
  const risks = [...new Set(capabilities.map(({ risk }) => risk))]
  for (const risk of risks) frontend.say(`${path} ${risk}`)
  const answer = await frontend.confirm('Do you trust who made it?')
  if (answer === true) return
  if (answer === false)
    throw new NightshiftError('NS_E_ISOLATION', `approval of ${path} was declined`, {
      remedy: 'review its content, then run the command again and approve it'
    })
  const real = await realpath(path).catch(() => path)
  throw new NightshiftError('NS_E_ISOLATION', `${path} needs approval, and there is no terminal. It ${risks[0]}`, {
    remedy: `if you trust its author, approve it at a terminal, or set ${TRUSTED_PATHS_ENV}=${real}`
  })
}
