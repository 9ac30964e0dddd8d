import { sandboxProblem } from '../../runtime/sandbox/isolation.ts'
import type { Frontend } from '../frontend.ts'

/** Silent on a machine that has a sandbox. */
export async function warnIfUnsandboxed({ say }: Frontend): Promise<void> {
  const problem = await sandboxProblem()
  if (problem === undefined) return
  say(`this machine cannot isolate apps (${problem.cause}): this app can do everything you can`)
  say(`  to get a sandbox: ${problem.remedy}`)
}
