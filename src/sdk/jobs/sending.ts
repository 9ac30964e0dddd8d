import { relative, resolve } from 'node:path'
import { containsPath } from '../../fs/entries.ts'
import { realLocation } from '../../fs/rooted-dir.ts'
import type { SourceFile } from '../../model/block.ts'
import type { ApiClient } from '../client/api-client.ts'
import { filterBlockFiles, filterInputFiles } from '../client/upload-filter.ts'
import { uploadFiles } from '../client/uploads.ts'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import type { FileRef } from '../../model/files.ts'
import { counted } from '../../model/labels.ts'
import { openSource } from '../../data/sources/input-files.ts'
import type { Frontend } from '../frontend.ts'
import { requireApproval } from '../approval/approve.ts'
import { inputCapabilities } from '../approval/capabilities.ts'
import { NightshiftError } from '../../model/errors.ts'

export interface SendOptions {
  readonly frontend: Frontend
  /** whether untrusted workers get dotfiles; if there are some, it must be given */
  readonly hidden?: boolean | undefined
  readonly trust?: string | undefined
  /** the job starts later, when the user may have changed the input */
  readonly needsCopy?: boolean
  /** the local directory for the job's output */
  readonly out?: string | undefined
  readonly signal?: AbortSignal | undefined
}

/** Removes the files that this coordinator must not receive. */
export async function sendableBlock(
  client: ApiClient,
  blockDir: BlockDirectory,
  { frontend, hidden: withHidden, trust }: SendOptions
): Promise<BlockDirectory> {
  const sent = await filterBlockFiles(client, blockDir, { trust, withHidden })
  const secrets = sent.block.files.find(({ path }) => /(^|\/)\.env$/.test(path))
  if (secrets !== undefined)
    frontend.say(`app/${secrets.path} goes to all machines that run the app: is there a secret in it?`)
  return sent
}

/** Uploads the files at `input` that the coordinator lacks. `-` is standard input. */
export async function uploadInput(client: ApiClient, input: string, options: SendOptions): Promise<FileRef[]> {
  return await uploadInputs(client, [input], options)
}

/**
 * Lists and approves all inputs before it uploads the first file.
 * @param checkCount throws if so many files would be refused
 */
export async function uploadInputs(
  client: ApiClient,
  inputs: readonly string[],
  { frontend, hidden: withHidden, trust, signal, needsCopy, out }: SendOptions,
  checkCount?: (count: number) => void
): Promise<FileRef[]> {
  await using sources = new AsyncDisposableStack()
  const listed: (readonly SourceFile[])[] = []
  let count = 0
  for (const input of inputs) {
    const source = sources.adopt(await openSource(input, { signal }), async opened => await opened.close())
    const files = out === undefined ? source.files : withoutOutput(frontend, source.files, input, out)
    const allowed = await filterInputFiles(client, files, { input, trust, withHidden })
    count += allowed.length
    checkCount?.(count)
    await requireApproval(frontend, input, await inputCapabilities(client, allowed, trust)).catch(asUnreadableInput)
    listed.push(allowed)
  }
  const sent = listed.flat()
  const total = sent.reduce((sum, { size }) => sum + size, 0)
  return await frontend.transfer(
    'uploading the input',
    total,
    async counter => await uploadFiles(client, sent, signal, counter, { needsCopy })
  )
}

/** Leaves an output directory inside the input out of it, with the receipt beside it. */
function withoutOutput(
  frontend: Frontend,
  files: readonly SourceFile[],
  input: string,
  out: string
): readonly SourceFile[] {
  const [from, to] = [realLocation(resolve(input)), realLocation(resolve(out))]
  if (input === '-' || from === to || !containsPath(from, to)) return files
  const dir = relative(from, to).normalize('NFC')
  const kept = files.filter(({ path }) => !path.startsWith(`${dir}/`) && path !== `${dir}.receipt.json`)
  if (kept.length === 0)
    throw new NightshiftError(
      'NS_E_INPUT_UNREADABLE',
      `all of the input is in the destination ${out}, which is left out`,
      { remedy: 'choose another --out, or name that directory itself as --input' }
    )
  if (kept.length < files.length)
    frontend.warn(
      `the destination ${out} is no part of the input, which leaves out ${counted(files.length - kept.length, 'file')}`
    )
  return kept
}

/** Scripts know a refused symlink by this code. */
function asUnreadableInput(error: unknown): never {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_ISOLATION') throw error
  throw new NightshiftError('NS_E_INPUT_UNREADABLE', error.message, { remedy: error.remedy, cause: error })
}
