// The Python package needs a newer Python than Debian's. scripts/python, which scripts/prerequisites runs, provides it.
import { execFile } from 'node:child_process'
import { existsSync, readlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'

const CACHE = 'node_modules/.cache/nightshift'
const REPOSITORY = join(import.meta.dirname, '../..')
const LINK = join(REPOSITORY, CACHE, 'python')

export const hasPython = (): boolean => existsSync(LINK)

/** The path of that interpreter, for a process that sees this checkout at `checkout`. */
export const pythonPath = (checkout = REPOSITORY): string => resolve(checkout, CACHE, readlinkSync(LINK))

/** Installs from outside the test machines, which reach no registry. */
export async function installRequirements(file: string, target: string): Promise<void> {
  await promisify(execFile)(pythonPath(), ['-m', 'pip', 'install', '--quiet', '-r', file, '--target', target])
}
