import { join } from 'node:path'
import { isHidden } from '../../model/paths.ts'
import type { LocalFile } from './files.ts'
import { FROM_OTHERS } from './output-files.ts'
import type { Value } from './replacement.ts'

/** Code that is found by its name, beside a script or in the current folder; also before it is unpacked. */
const CODE =
  /\.(py[cw]?|so|dylib|[cm]?[jt]s|node|(ba|z)?sh|p[lm]|rb|php|lua|r|jl|m|oct|class|jar|h|hpp|sty|cls|mk)(\.|$)/i
/** Settings that can name programs. */
const SETTINGS =
  /^((gnu)?makefile|latexmkrc|package\.json|pyproject\.toml|setup\.cfg|(tox|mypy|pytest)\.ini|pylintrc|delegates\.xml)/i
const PROGRAMS = /(^|\/)(bin|node_modules)\//i
/** Without a folder before them, some programs take such names for orders. */
const ORDER = /^([@+|!]|[a-z]+:)/i

/**
 * An input from outside of the current folder comes to lie beside the user's script, and others may have chosen its
 * name. Where it could run there, it gets a folder of its own: all that own machines write comes back.
 * @param base the files that every command gets
 */
export function keptApart(value: Value, base: readonly LocalFile[], cwd: string): Value {
  const { file } = value
  if (file === undefined || file.hostPath === join(cwd, file.path)) return value
  // some disks know no case
  const name = file.path.toLowerCase()
  const replaces = base.some(({ path, hostPath }) => path.toLowerCase() === name && hostPath !== file.hostPath)
  if (!replaces && !isHidden(name) && ![CODE, SETTINGS, PROGRAMS, ORDER].some(kind => kind.test(name))) return value
  const path = join(FROM_OTHERS, file.path)
  return { text: path, file: { ...file, path } }
}
