// Runs the same bash lines with `map` and with GNU parallel.
import { hash } from 'node:crypto'
import { lstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { UserMachines } from '../../support/user-machines.ts'

export const fixture = (name: string): string => readFileSync(new URL(name, import.meta.url), 'utf8')

export const linesOf = (name: string) =>
  fixture(name)
    .split('\n')
    .filter(line => /^[^#]/.test(line))
    .map(line => {
      const [script = '', only, code, message] = line.split(/ #!(\w*) (\d+) /)
      return { script, only, code: Number(code), message }
    })

/** CI runs each line in one of its places. The release runs it in the others. */
export type Places = 'one' | 'others'

/** Type, mode, hard links and content of everything below a directory. */
export function treeOf(root: string, directory = ''): readonly string[] {
  return readdirSync(join(root, directory)).flatMap(name => {
    const path = join(root, directory, name)
    const info = lstatSync(path)
    const entry = `${join(directory, name)} ${info.mode.toString(8)}`
    if (info.isDirectory()) return [entry, ...treeOf(root, join(directory, name))]
    if (info.isSymbolicLink()) return `${entry} ${readlinkSync(path)}`
    return info.isFile() ? `${entry} ${info.nlink} ${hash('md5', readFileSync(path))}` : entry
  })
}

let runs = 0

/** Runs a line in a fresh copy of the files. */
export async function runWith(machines: UserMachines, program: string, script: string) {
  const cwd = `runs/${++runs}`
  const setup = `cp -a ~/template/. . && cd project || exit; set -o pipefail; P() { timeout 120 ${program} "$@"; }`
  const keeping = `K() { timeout 120 ${program.replace(' --overwrite', '')} "$@"; }`
  const { code, stdout, stderr } = await machines.run(`${setup}\n${keeping}\n${script}`, { cwd })
  return { code, stdout: stdout.replaceAll(cwd + '/project', ''), stderr, tree: treeOf(machines.path(cwd)) }
}
