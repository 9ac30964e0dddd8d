// `map --test` runs two commands several times on this machine, and finds out how their results can be checked.
import { randomBytes } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { checkSentFiles } from '../../commands/client/exposure-checks.ts'
import { batchIntoChunks, readParts } from '../../commands/client/isolated/chunks.ts'
import { failureAdvice } from '../../commands/client/isolated/failure-advice.ts'
import { imageOf } from '../../commands/client/isolated/manifest.ts'
import { isolatedCommand, requestedApp } from '../../commands/client/isolated/requested-app.ts'
import { parseExitRecords } from '../../commands/client/isolated/result-log.ts'
import { commandLabel } from '../../commands/client/notices.ts'
import { TaskList } from '../../commands/client/tasks.ts'
import type { MappedCommand } from '../../commands/client/template/expand.ts'
import type { CommandRequest } from '../../commands/client/types.ts'
import { appMemoryMiB } from '../../coordinator/scheduling/task.ts'
import { sandboxFile } from '../../data/blocks/block-directory.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { STDERR, STDOUT } from '../../model/command-results.ts'
import { NightshiftError } from '../../model/errors.ts'
import { importedImagesIfAvailable } from '../../sdk/imported-images.ts'
import { openBlockSandbox } from '../../sdk/local/block-sandbox.ts'
import { outputsOf } from '../../sdk/local/command-settings.ts'
import { type TestRunner, testCommands } from '../../sdk/local/command-test.ts'
import { withRunComparer } from '../../sdk/local/compare-runs.ts'
import { withHashes } from '../../sdk/local/determinism.ts'
import { errorLine } from '../../util/error-line.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { say } from '../output.ts'
import { TERMINAL } from '../terminal.ts'
import { untilInterrupted } from '../wait-controller.ts'
import type { MapOptions } from './options.ts'
import type { MapWords } from './request.ts'
import { returnNames } from './returned-files.ts'
import { reportTest } from './test-report.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'

const TIMEOUT_S = 86_400

/** Returns the exit code. */
export async function testMap(
  request: CommandRequest<MappedCommand>,
  words: MapWords,
  options: MapOptions
): Promise<number> {
  const commands = [...new Set([request.commands[0], request.commands.at(-1)])].filter(it => it !== undefined)
  if (commands.length === 0)
    throw new NightshiftError('NS_E_USAGE', 'the input is empty: nothing to test', { remedy: 'give map some input' })
  await checkSentFiles(request, true)
  const list = new TaskList({ ...request, commands })
  const chunks = batchIntoChunks(
    list.tasks.map(task => isolatedCommand(task, list)),
    () => 1
  )
  const token = randomBytes(16).toString('hex')
  const app = await requestedApp({ ...request, tries: 1 }, chunks, token)
  const signal = untilInterrupted()
  const sandbox = await openBlockSandbox(
    TERMINAL,
    { ...app, dir: imageOf(request)?.recipeDir },
    {
      allowWasm: false,
      timeoutS: TIMEOUT_S,
      memoryMiB: appMemoryMiB(app.block),
      allowProcessIsolation: false,
      images: importedImagesIfAvailable(options.data, TERMINAL),
      assets: { connect: async () => await findCoordinator(options.data), typed: request.assets }
    }
  )
  const scratch = await createScratchDirectory(join(cacheDirectory(), 'tried'))
  /** of each command's first run */
  const written = new Map<number, readonly string[]>()
  let runs = 0
  const run: TestRunner = async (chunk, variant) => {
    const { parts = [], bytes = 0 } = chunks[chunk] ?? {}
    const label = commandLabel(commands[chunk] as MappedCommand)
    const dir = join(scratch, String(++runs))
    say(`run ${runs}: command ${label}${Object.keys(variant.env).length === 0 ? '' : ', as on an older CPU'}`)
    const input = [sandboxFile({ path: 'data.bin', size: bytes }, () => readParts(parts))]
    const position = { jobId: 'j-test', taskId: 't-test', chunk, chunkCount: chunks.length, seed: '0'.repeat(64) }
    const { outcome, files } = await sandbox.run({ params: {}, input, chunk: position, out: dir, variant }, signal)
    signal.throwIfAborted()
    if (!outcome.ok) throw failed(`command ${label} could not run: ${outcome.message}`, 'check the image and --memory')
    const text = async (name: string): Promise<string> =>
      await readFile(join(dir, `${chunk}/.nightshift`, name), 'utf8')
    const [{ exitCode = 0 } = {}] = parseExitRecords(await text('ends'))
    if ((request.okCodes ?? [0]).includes(exitCode)) {
      const kept = { dir, files: await withHashes(dir, files) }
      if (!written.has(chunk)) written.set(chunk, outputsOf(kept))
      return kept
    }
    const cause = errorLine((await text('err')).replace(token, ''))
    const file = join(dir, `${chunk}/.nightshift/err`)
    const advice = await failureAdvice(request, commands[chunk] as MappedCommand, [
      { file, start: 0, size: (await stat(file)).size }
    ])
    throw failed(
      `command ${label} exited with ${exitCode}${cause === '' ? '' : `: ${cause}`}`,
      advice ??
        'send the files that it misses with --basefile; if that code means success, name all such codes in --ok-codes'
    )
  }
  try {
    const tested = commands.map(command => ({
      inputs: command.args.values.map(({ text }) => text),
      named: request.declaredOutputs?.(command) ?? []
    }))
    const { determinism } = options
    const given = { ...options, determinism: determinism === 'none' ? undefined : determinism }
    const verdict = await withRunComparer(sandbox.through, signal, async compare =>
      testCommands(app.block.manifest, given, tested, { run, compare, say, signal })
    )
    const unnamed = commands.map(({ args }, i) => {
      const known = [STDOUT, STDERR, ...(tested[i]?.named ?? [])]
      return { args, files: written.get(i)?.filter(file => !known.includes(file)) ?? [] }
    })
    const returned = options.overwrite === true ? [] : returnNames(request.template, unnamed)
    return reportTest(verdict, returned, words, options)
  } finally {
    await sandbox.close().finally(async () => await removeDirectory(scratch))
  }
}

function failed(message: string, remedy: string): NightshiftError {
  return new NightshiftError('NS_E_APP_FAILED', message, { remedy })
}
