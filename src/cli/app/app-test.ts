import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import { chunkFiles } from '../../data/blocks/task-files.ts'
import { appMemoryMiB } from '../../coordinator/scheduling/task.ts'
import { counted } from '../../model/labels.ts'
import { importedImagesIfAvailable } from '../../sdk/imported-images.ts'
import { untilInterrupted } from '../wait-controller.ts'
import { escapeControls, EXIT, type Format, print, printJson, say } from '../output.ts'
import { formatBytes } from '../../util/format.ts'
import { TERMINAL } from '../terminal.ts'
import { notDeterministic, runRepeatedly } from '../../sdk/local/determinism.ts'
import { openBlockSandbox } from '../../sdk/local/block-sandbox.ts'
import { parseParams } from '../../sdk/jobs/params.ts'
import { requireApproval } from '../../sdk/approval/approve.ts'
import { blockCapabilities } from '../../sdk/approval/capabilities.ts'
import { type TestSource, openTestInput, type TestInput } from '../../sdk/local/test-input.ts'
import { machineVariants } from '../../sdk/local/machine-variants.ts'
import { readBlockDir } from '../../sdk/jobs/block-name.ts'
import { parseAssetOptions } from '../../model/asset.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'

export interface TestCommand extends TestSource {
  readonly param?: readonly string[]
  readonly asset?: readonly string[]
  readonly out?: string
  readonly overwrite?: boolean
  readonly allowWasm?: boolean
  readonly allowProcessIsolation?: boolean
  /** seconds */
  readonly timeout?: number
  /** MiB */
  readonly memory?: number
  readonly repeat: number
  readonly output: Format
}

/** Default timeout when no job supplies one. */
const TIMEOUT_MS = 300_000

/** `nightshift app test`: runs a block in the sandbox that workers use, and shows its logs and files. */
export async function testBlock(dir: string, command: TestCommand): Promise<number> {
  const blockDir = await readBlockDir(TERMINAL, dir)
  await requireApproval(TERMINAL, blockDir.dir, blockCapabilities(blockDir.block))
  const signal = untilInterrupted()
  const given = await openTestInput(TERMINAL, blockDir, command, signal)
  try {
    return await testOn(given, blockDir, command, signal)
  } finally {
    await given.close()
  }
}

async function testOn(
  { params, allowWasm, timeoutMs, ...given }: TestInput,
  blockDir: BlockDirectory,
  command: TestCommand,
  signal: AbortSignal
): Promise<number> {
  const { manifest } = blockDir.block
  const sandbox = await openBlockSandbox(TERMINAL, blockDir, {
    allowWasm: command.allowWasm === true || allowWasm === true,
    timeoutS: command.timeout ?? (timeoutMs ?? TIMEOUT_MS) / 1000,
    memoryMiB: command.memory ?? appMemoryMiB(blockDir.block),
    allowProcessIsolation: command.allowProcessIsolation === true,
    images: importedImagesIfAvailable(command.data, TERMINAL),
    assets: {
      connect: async () => await findCoordinator(command.data),
      pinned: given.assets,
      typed: parseAssetOptions(command.asset)
    }
  })
  try {
    const { first, failure, problems, machineDifferences, proposal, tighter } = await runRepeatedly(
      TERMINAL,
      sandbox,
      manifest,
      {
        params: { ...params, ...parseParams(command.param ?? []) },
        input: given.input,
        chunk: given.chunk,
        out: command.out,
        overwrite: command.overwrite,
        onLog: (stream, text) => {
          const target = stream === 'stderr' || command.output === 'json' ? process.stderr : process.stdout
          target.write(escapeControls(text))
        }
      },
      command.repeat,
      signal,
      command.repeat > 1 ? machineVariants(manifest) : []
    )
    const { outcome, files } = first
    if (outcome.ok && manifest.type === 'partitioner') chunkFiles(files)
    const error = failure ?? (problems.length === 0 ? undefined : notDeterministic(manifest, problems, command.repeat))
    const { wallMs, cpuMs, peakMemoryBytes } = outcome.usage
    const usage = { wallMs: Math.round(wallMs), cpuMs: Math.round(cpuMs), peakMemoryBytes }
    if (command.output === 'json')
      printJson({
        ok: error === undefined,
        runs: command.repeat,
        files,
        usage,
        out: command.out ?? null,
        machineDifferences,
        proposal,
        tighter,
        error: error === undefined ? undefined : { code: error.code, message: error.message }
      })
    else {
      const agree = command.repeat > 1 ? `, ${command.repeat} runs agree as "${manifest.determinism}" asks` : ''
      say(
        error === undefined
          ? `ok: ${counted(files.length, 'result file')}${agree}`
          : `failed, ${error.code}: ${error.message}`
      )
      for (const difference of machineDifferences ?? [])
        say(`warning: with other cores or numeric kernels, ${difference}`)
      if (proposal !== undefined)
        say(`to accept these differences, put this in manifest.json: ${JSON.stringify(proposal).slice(1, -1)}`)
      if (tighter !== undefined)
        say(
          `the measured noise allows a tighter check. Put this in manifest.json: "compare": ${JSON.stringify(tighter)}`
        )
      for (const file of files) print(`  ${file.path}  ${formatBytes(file.size)}`)
      say(
        `took ${usage.wallMs} ms, ${usage.cpuMs} ms of CPU, ${formatBytes(usage.peakMemoryBytes)} of memory` +
          (command.out === undefined && files.length > 0 ? '; keep the files with --out DIR' : '')
      )
    }
    if (failure !== undefined) return EXIT.jobFailed
    return problems.length > 0 ? EXIT.verification : EXIT.done
  } finally {
    await sandbox.close()
  }
}
