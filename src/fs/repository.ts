import { basename, dirname, join } from 'node:path'
import { tryLstat } from './entries.ts'

const METADATA_NAMES = new Set(['.git', '.hg', '.svn', '.jj'])

/** Whether a path is below the directory in which a version control system keeps its data. */
export function isInRepositoryMetadata(path: string): boolean {
  const parent = dirname(path)
  if (parent === path) return false
  return METADATA_NAMES.has(basename(parent)) || isBareRepository(parent) || isInRepositoryMetadata(parent)
}

function isBareRepository(directory: string): boolean {
  return ['HEAD', 'objects', 'refs'].every(name => tryLstat(join(directory, name)) !== undefined)
}
