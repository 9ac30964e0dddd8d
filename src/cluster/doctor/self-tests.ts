import { join } from 'node:path'
import { NO_ENGINE } from '../../runtime/containers/container-executor.ts'
import { findSocket } from '../../runtime/containers/engine.ts'
import { passesSelfTest } from '../../runtime/containers/engine-watch.ts'
import { createContainerExecutor, NO_CONTAINERS } from '../../runtime/containers/owner-settings.ts'
import { closeExecutors, openExecutors, type SelfTestListener } from '../../runtime/executors.ts'
import { LazyExecutor } from '../../runtime/lazy-executor.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import { claimStateDirectories, claimTempDirectory } from '../../fs/private-directory.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { createLogger } from '../../util/logger.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { broken, type Finding, ok, warning } from '../../model/findings.ts'

/**
 * Runs a real task on each platform, as nodes test some only when a job needs them. A container engine is left to
 * the worker, which tests it at its start.
 * @throws NS_E_PATH_UNSAFE when the cache, which holds the runtimes, cannot be trusted
 */
export async function runSelfTests(): Promise<readonly Finding[]> {
  await claimStateDirectories()
  await claimTempDirectory()
  const results = new Map<string, string | undefined>()
  const dir = await createScratchDirectory(join(cacheDirectory(), 'doctor'))
  try {
    await testPlatforms(dir, (platform, failure) => results.set(platform, failure))
  } finally {
    await removeTree(dir)
  }
  const passed = [...results.keys()].filter(platform => results.get(platform) === undefined).sort()
  return [
    ...(passed.length === 0 ? [] : [ok('SELF_TEST', `self-tests passed: ${passed.join(', ')}`)]),
    ...[...results].flatMap(([platform, failure]) => (failure === undefined ? [] : failedSelfTest(platform, failure)))
  ]
}

async function testPlatforms(dir: string, onSelfTest: SelfTestListener): Promise<void> {
  const [isolation, log, { signal }] = [await detectIsolation(), createLogger('silent'), new AbortController()]
  const executors = await openExecutors({
    isolation,
    slots: 1,
    ready: 0,
    scratchDir: join(dir, 'host'),
    onSelfTest,
    log
  })
  const untested = [...executors.values()].filter(executor => executor instanceof LazyExecutor)
  await Promise.allSettled(untested.map(async executor => await executor.selfTest(signal)))
  await closeExecutors(executors)
  if (isolation !== 'namespaces' || findSocket() !== undefined) return
  const containers = createContainerExecutor(
    { ...NO_CONTAINERS, enabled: true, socket: NO_ENGINE },
    { dataDir: dir, node: 'doctor', slots: 1, cores: 1, log }
  )
  if (await passesSelfTest(containers, undefined, signal, onSelfTest)) onSelfTest('docker', undefined)
  await containers.close()
}

export function failedSelfTest(platform: string, failure: string): Finding {
  // containers are optional
  return (platform === 'docker' ? warning : broken)(
    'SELF_TEST',
    `the self-test of ${platform} failed: ${failure.trim().replace(/\s*\n\s*/g, '; ')}`,
    'fix that cause and restart the node, for example with "nightshift down" and "nightshift up"'
  )
}
