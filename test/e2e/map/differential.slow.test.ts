import { createHash } from 'node:crypto'
import { lstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

const fixture = (name: string): string => readFileSync(new URL(name, import.meta.url), 'utf8')

const linesOf = (name: string) =>
  fixture(name)
    .split('\n')
    .filter(line => /^[^#]/.test(line))
    .map(line => {
      const [script = '', only, message] = line.split(/ #!(\w*) /)
      return { script, only, message }
    })
const EVERYDAY = linesOf('everyday-lines.txt')

/** The desktop has none of the caller's files or programs. With a snapshot it needs the programs, so it gets them. */
const PLACES = [
  { place: 'laptop', lines: EVERYDAY },
  { place: 'desktop', lines: [...EVERYDAY, ...linesOf('dependent-lines.txt')] },
  { place: 'snapshot', lines: EVERYDAY.filter(({ only }, index) => only === 'snapshot' || index % 4 === 0) }
]

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.output(`parallel --version\n${fixture('everyday-files.sh')}`, { cwd: 'template' })
  await machines.output(fixture('dependent-files.sh'), { cwd: 'template/project' })
  await machines.up()
})
afterAll(async () => await machines.close())

/** Type, mode and content of everything below a directory. */
function treeOf(root: string, directory = ''): readonly string[] {
  return readdirSync(join(root, directory)).flatMap(name => {
    const path = join(root, directory, name)
    const info = lstatSync(path)
    const entry = `${join(directory, name)} ${info.mode.toString(8)}`
    if (info.isDirectory()) return [entry, ...treeOf(root, join(directory, name))]
    return `${entry} ${info.isFile() ? createHash('md5').update(readFileSync(path)).digest('hex') : readlinkSync(path)}`
  })
}

let runs = 0

/** Runs a line in a fresh copy of the files. */
async function runWith(program: string, script: string) {
  const cwd = `runs/${++runs}`
  const setup = `cp -a ~/template/. . && cd project || exit; set -o pipefail; P() { timeout 120 ${program} "$@"; }`
  const { code, stdout, stderr } = await machines.run(`${setup}\n${script}`, { cwd })
  return { code, stdout: stdout.replaceAll(cwd + '/project', ''), stderr, tree: treeOf(machines.path(cwd)) }
}

const oracle = new Map<string, Awaited<ReturnType<typeof runWith>>>()

describe.each(PLACES)('on $place', ({ place, lines }) => {
  const map = `nightshift map${place === 'snapshot' ? ' --share snapshot' : ''}`

  beforeAll(async () => {
    if (place === 'laptop') return
    await machines.kill('worker')
    await machines.joinDesktop('', { isBare: place === 'desktop' })
  })

  it('runs commands there, without root', async () => {
    const script = `touch ~/marker; echo 'id -u; find '~' -maxdepth 1 -name marker | wc -l' >probe.sh
      ${map} --joblog log sh ::: probe.sh; cut -f2 log | tail -1`
    const [uid, seen, host] = (await machines.output(script, { cwd: `probe-${place}` })).split('\n')
    expect(uid).not.toBe('0')
    expect([host, seen]).toEqual([place === 'laptop' ? place : 'desktop', place === 'snapshot' ? '0' : '1'])
  })

  it('loses no earlier result by appending to an ignored file', async () => {
    const script = `echo 'log*' >.gitignore; echo 'echo $1 >>log' >append.sh
      for i in 1 2 3; do ${map} --overwrite sh append.sh ::: $i; done; sort log*`
    expect(await machines.output(script, { cwd: `ignored-${place}` })).toBe('1\n2\n3\n')
  })

  for (const { script, only, message } of lines)
    it.concurrent(`${script}`, async () => {
      const { stderr, ...actual } = await runWith(`${map} --overwrite`, script)
      if (message !== undefined && (only === '' || only === place)) {
        expect(stderr).toMatch(new RegExp(message))
        return
      }
      const expected = oracle.get(script) ?? (await runWith('parallel --will-cite -k', script))
      oracle.set(script, expected)
      // GNU parallel exits with the number of failures, map with 3
      expect(actual, stderr).toEqual({
        code: expected.code === 0 ? 0 : 3,
        stdout: expected.stdout,
        tree: expected.tree
      })
    })
})
