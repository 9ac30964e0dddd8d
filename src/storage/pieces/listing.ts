// A listing describes a tree of files by the hashes of their pieces. The hash of its text is the tree's version.
import { hash } from 'node:crypto'
import { Value } from '@sinclair/typebox/value'
import { type ListedFile, ListingSchema, PIECE_BYTES } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import { fileListProblem, totalSize } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { comparePaths } from '../../model/paths.ts'
import { formatBytes } from '../../util/format.ts'
import { tryParseJson } from '../../util/json.ts'

/** The one text that these files have. */
export function encodeListing(files: readonly ListedFile[]): Buffer {
  const sorted = files.toSorted((a, b) => comparePaths(a.path, b.path))
  return Buffer.from(JSON.stringify({ files: sorted.map(({ path, size, pieces }) => ({ path, size, pieces })) }))
}

/** @throws NS_E_ASSET if its files cannot be written safely, NS_E_TOO_LARGE */
export function parseListing(text: Uint8Array): readonly ListedFile[] {
  if (text.length > LIMITS.assetListingBytes)
    throw tooLarge(`a listing of ${formatBytes(text.length)}`, formatBytes(LIMITS.assetListingBytes))
  const listing = tryParseJson(new TextDecoder().decode(text))
  if (!Value.Check(ListingSchema, listing)) throw invalid('is malformed')
  const { files } = listing
  requireAssetLimits(files)
  const miscounted = files.find(({ size, pieces }) => pieces.length !== pieceCount(size))
  if (miscounted !== undefined) throw invalid(`has the wrong number of pieces for ${miscounted.path}`)
  const refs = files.map(({ path, size }) => ({ path, size, sha256: '' }))
  const problem = fileListProblem(refs, { outputFiles: LIMITS.assetFiles, outputBytes: Infinity })
  if (problem !== undefined) throw invalid(problem)
  return files
}

/** @throws NS_E_TOO_LARGE */
export function requireAssetLimits(files: readonly { readonly size: number }[]): void {
  if (files.length > LIMITS.assetFiles) throw tooLarge(`${files.length} files or more`, String(LIMITS.assetFiles))
  const bytes = totalSize(files)
  if (bytes > LIMITS.assetBytes) throw tooLarge(formatBytes(bytes), formatBytes(LIMITS.assetBytes))
}

export function pieceCount(size: number): number {
  return Math.ceil(size / PIECE_BYTES)
}

export function pieceSize(fileSize: number, index: number): number {
  return Math.min(PIECE_BYTES, fileSize - index * PIECE_BYTES)
}

/** Equal for files of equal content. */
export function fileId({ size, pieces }: Omit<ListedFile, 'path'>): string {
  return hash('sha256', JSON.stringify([size, pieces]))
}

/** The disk space of these files, where equal ones are stored once. */
export function distinctBytes(files: readonly ListedFile[]): number {
  return totalSize([...new Map(files.map(file => [fileId(file), file])).values()])
}

function invalid(why: string): NightshiftError {
  return new NightshiftError('NS_E_ASSET', `the listing of the asset ${why}`, { remedy: 'correct it, and push again' })
}

function tooLarge(found: string, allowed: string): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', `the asset has ${found}, and ${allowed} are allowed`, {
    remedy: 'split it into several assets, or leave out the files that the app does not read'
  })
}
