import type { ApiClient } from '../client/api-client.ts'
import { type BlockDirectory, readExampleChunk } from '../../data/blocks/block-directory.ts'
import { isScaffoldExample } from '../../data/blocks/scaffold.ts'
import { appMemoryMiB } from '../../coordinator/scheduling/task.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import { importedImages } from '../imported-images.ts'
import { notDeterministic, runRepeatedly } from './determinism.ts'
import { openBlockSandbox } from './block-sandbox.ts'
import type { Frontend } from '../frontend.ts'
import { exampleInput } from './test-input.ts'
import { quoted } from '../../model/shell-word.ts'

const SELF_TEST_RUNS = 3

const SELF_TEST_TIMEOUT_S = 60

/**
 * Runs an app's example several times before a push, to check its declared determinism. Passes with a notice if the
 * app has no example, cannot run on this machine, or fails on the unmodified scaffold example.
 * @param client the target coordinator, for its imported images
 * @throws NS_E_NOT_DETERMINISTIC, or NS_E_APP_FAILED if the example fails
 */
export async function testExample(frontend: Frontend, dir: BlockDirectory, client?: ApiClient): Promise<void> {
  const { manifest } = dir.block
  const name = `${manifest.name}@${manifest.version}`
  const example = await readExampleChunk(dir.dir)
  if (example === undefined) {
    frontend.say(
      `${name} has no example (example/data.bin), so it is not tested whether its results are ` +
        `${manifest.determinism}; "nightshift app test DIR --input FILE --repeat 3" does that`
    )
    return
  }
  const memoryMiB = appMemoryMiB(dir.block)
  const notTested = (why: string): void =>
    frontend.say(`${name} was not tested on its example, which this machine cannot run: ${why}`)
  const sandbox = await openBlockSandbox(frontend, dir, {
    allowWasm: false,
    timeoutS: SELF_TEST_TIMEOUT_S,
    memoryMiB,
    allowProcessIsolation: false,
    images: client && importedImages(client),
    assets: client && { connect: () => Promise.resolve(client) }
  }).catch((error: unknown) => notTested(errorMessage(error)))
  if (sandbox === undefined) return
  try {
    const given = { params: example.params, input: exampleInput(example) }
    const { failure, problems } = await runRepeatedly(frontend, sandbox, manifest, given, SELF_TEST_RUNS)
    if (failure !== undefined && failure.failureClass !== 'app') notTested(failure.message)
    else if (failure !== undefined)
      throw new NightshiftError('NS_E_APP_FAILED', `the example of ${name} fails: ${failure.message}`, {
        remedy: `nightshift app test ${quoted(dir.dir)} shows what it prints; --no-self-test pushes it anyway`
      })
    else if (problems.length > 0) throw notDeterministic(manifest, problems, SELF_TEST_RUNS)
  } catch (error) {
    const { code, message } = asNightshiftError(error)
    if (!['NS_E_APP_FAILED', 'NS_E_PARAMS_INVALID'].includes(code) || !(await isScaffoldExample(example))) throw error
    frontend.say(`warning: ${message}`)
    frontend.say('  pushing it untested, because that is still the example from "app new"')
    frontend.say('  to test it, put your own chunk in example/data.bin and its parameters in example/params.json')
  } finally {
    await sandbox.close()
  }
}
