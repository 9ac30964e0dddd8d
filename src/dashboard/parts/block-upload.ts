import { createTar } from 'nanotar'
import { isHiddenInApp } from '../../model/app-files.ts'
import { dataUrlOf } from '../connection.ts'

/** Size limit for packing in the browser. Larger directories need the CLI. */
const MAX_BYTES = 64 * 1024 * 1024

interface DirectoryFile {
  /** relative to the directory */
  readonly path: string
  readonly file: File
}

interface Directory {
  readonly name: string
  readonly files: readonly DirectoryFile[]
}

export const chosenDirectory = (files: FileList): Directory => ({
  name: files[0]?.webkitRelativePath.split('/', 1)[0] ?? '',
  files: [...files].map(file => ({ path: file.webkitRelativePath.replace(/^[^/]+\//, ''), file }))
})

export async function droppedDirectory(items: DataTransferItemList): Promise<Directory> {
  const [entry] = [...items].map(item => item.webkitGetAsEntry()).filter(it => it !== null)
  const files = entry?.isDirectory === true ? await filesBelow(entry as FileSystemDirectoryEntry, '') : []
  return { name: entry?.name ?? '', files }
}

async function filesBelow(dir: FileSystemDirectoryEntry, path: string): Promise<readonly DirectoryFile[]> {
  const reader = dir.createReader()
  const found: DirectoryFile[] = []
  for (;;) {
    // readEntries returns at most 100 entries per call.
    const entries = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject))
    if (entries.length === 0) return found
    for (const entry of entries) {
      const at = `${path}${entry.name}`
      if (entry.isDirectory) found.push(...(await filesBelow(entry as FileSystemDirectoryEntry, `${at}/`)))
      else found.push({ path: at, file: await fileOf(entry as FileSystemFileEntry) })
    }
  }
}

const fileOf = async (entry: FileSystemFileEntry): Promise<File> =>
  await new Promise((resolve, reject) => entry.file(resolve, reject))

interface Packed {
  readonly kind: 'apps' | 'engines'
  readonly data: string
}

/**
 * Packs a block directory for the API and detects its kind. Hidden files are excluded, since untrusted workers may
 * receive the app. Throws a user-facing error if it is not a block, or if the app may need such a file.
 */
export async function packBlockUpload(all: readonly DirectoryFile[]): Promise<Packed> {
  const files = all.filter(({ path }) => !isHiddenInApp(path))
  const leftOut = all.find(({ path }) => isHiddenInApp(path) && /^app\/(?!.*\.(DS_Store$|git\/))/.test(path))?.path
  const manifest = files.find(({ path }) => path === 'manifest.json')
  if (manifest === undefined) throw new Error('This directory has no manifest.json, so it is not an app or engine')
  if (leftOut !== undefined)
    throw new Error(`It has hidden files, such as ${leftOut}: use "nightshift app push" with --hidden or --no-hidden`)
  if (files.reduce((sum, { file }) => sum + file.size, 0) > MAX_BYTES)
    throw new Error('This directory is too large for the browser: use "nightshift app push" instead')
  const text = (await manifest.file.text()).toLowerCase()
  const kind = /"type"\s*:\s*"(partitioner|assembler)"/.test(text) ? 'engines' : 'apps'
  const tar = createTar(
    await Promise.all(
      files.map(async ({ path, file }) => ({ name: path, data: new Uint8Array(await file.arrayBuffer()) }))
    )
  )
  const url = await dataUrlOf(new Blob([tar as Uint8Array<ArrayBuffer>]), 'The directory could not be read')
  return { kind, data: url.slice(url.indexOf(',') + 1) }
}
