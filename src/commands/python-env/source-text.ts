import { readFileSync } from 'node:fs'
import { tryStat } from '../../fs/entries.ts'
import { markedEncoding } from '../../util/decode-text.ts'
import { osPath } from '../../util/os-string.ts'

const MAX_SOURCE_BYTES = 1024 ** 2

/**
 * Reads a file in which only names and paths matter, so that a comment in an unknown encoding does no harm.
 * Empty if it is unreadable, too large or not a regular file.
 */
export function readSourceText(path: string, maxBytes = MAX_SOURCE_BYTES): string {
  try {
    const stats = tryStat(path)
    if (stats?.isFile() !== true || stats.size > maxBytes) return ''
    const bytes = readFileSync(osPath(path))
    return new TextDecoder(markedEncoding(bytes)).decode(bytes).replaceAll(/\r\n?/g, '\n')
  } catch {
    return ''
  }
}

/** The top-level modules that Python source, or a command line, may import. */
export function importedModules(source: string): string[] {
  const imports = /\bfrom +(\w*)[\w.]* +import\b|\bimport +(\w[\w., ]*)|(?: -m *|import(?:_module|__)\(["'])(\w+)/g
  return [...source.matchAll(imports)].flatMap(([, from, list, named]) =>
    (from ?? list ?? named ?? '').split(',').flatMap(item => /\w+/.exec(item)?.[0] ?? [])
  )
}

/** The words of a script's `#!` line. For a long path or one with spaces, installers go through `sh`. */
export function shebangWords(script: string): string[] {
  const indirect = /^#!\/bin\/sh\n'''exec' (["']?)(.*?)\1 "\$0"/.exec(script)?.[2]
  return indirect === undefined ? (/^#!\s*(.*\S)/.exec(script)?.[1]?.split(/\s+/) ?? []) : [indirect]
}
