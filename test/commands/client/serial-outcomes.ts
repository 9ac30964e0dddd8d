import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { expect } from 'vitest'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'

interface SharedFile {
  /** what the command with the id `$1` does to it */
  readonly step: string
  /** makes it exist before the job */
  readonly setup: string
  /** prints its content, in which `cN` stands for each command in the order of their changes */
  readonly dump: string
}

const FILES: Readonly<Record<string, SharedFile>> = {
  counter: {
    step: 'n=$(cat count 2>/dev/null || echo 8); printf $((n + 1)) >count; echo $((n + 100)) $1 >saw.$1',
    setup: 'printf 8 >count',
    dump: 'sort saw.*; cat count'
  },
  database: {
    step: `sqlite3 all.db "create table if not exists t(id); insert into t values('$1')"`,
    setup: 'sqlite3 all.db "create table t(id)"',
    dump: 'sqlite3 all.db "select id from t order by rowid"'
  },
  archive: { step: 'touch $1; tar rf all.tar $1; rm $1', setup: 'tar cf all.tar steps.sh', dump: 'tar tf all.tar' },
  header: {
    step: '[ -s rows.csv ] || echo head >>rows.csv; echo $1 >>rows.csv',
    setup: ': >rows.csv',
    dump: 'cat rows.csv'
  },
  log: { step: 'echo $1 >>log', setup: 'echo start >log', dump: 'cat log' },
  marks: { step: 'echo x >>marks', setup: 'echo x >marks', dump: 'cat marks' },
  numbered: { step: 'echo $1 $(cat lines 2>/dev/null | wc -l) >>lines', setup: 'echo 0 >lines', dump: 'cat lines' }
}

const scenarios = fc.record({
  /** the steps stand in a script, or the inputs are whole lines */
  isScript: fc.boolean(),
  existing: fc.subarray(Object.keys(FILES)),
  overwrite: fc.boolean(),
  jobs: fc.constantFrom(1, 4, 4, 4),
  commands: fc.array(
    fc.record({ files: fc.shuffledSubarray(Object.keys(FILES), { minLength: 1, maxLength: 3 }), pause: fc.nat(9) }),
    { minLength: 4, maxLength: 6 }
  )
})

const bash = (script: string, cwd: string): string =>
  execFileSync('bash', ['-c', `${script}\ntrue`], { cwd, encoding: 'utf8', stdio: 'pipe' })

/** An order of the commands that agrees with every file; shorter than `ids` if there is none. */
function commonOrder(ids: readonly string[], dumps: readonly string[]): string[] {
  const orders = dumps.map(dump => [...(dump.match(/\bc\d\b/g) ?? [])])
  const common: string[] = []
  for (;;) {
    const isNext = (id: string): boolean => !common.includes(id) && orders.every(order => order.indexOf(id) <= 0)
    const next = ids.find(isNext)
    if (next === undefined) return common
    common.push(next)
    for (const order of orders) if (order[0] === next) order.shift()
  }
}

/**
 * Runs random commands on shared files. Bash must give the same files when it runs them one at a time, in some order.
 */
export async function expectSerialOutcomes(
  client: Nightshift,
  newDirectory: () => Promise<string>,
  { network, ...parameters }: { readonly numRuns: number; readonly network?: boolean }
): Promise<void> {
  const property = fc.property(scenarios, async ({ isScript, existing, overwrite, jobs, commands }) => {
    const ids = commands.map((_, i) => `c${i}`)
    const lines = commands.map(({ files, pause }, i) =>
      [`sleep 0.0${pause}`, ...files.map(name => FILES[name]?.step.replaceAll('$1', `c${i}`))].join('; ')
    )
    const prepare = async (): Promise<string> => {
      const cwd = join(await newDirectory(), 'work')
      mkdirSync(cwd)
      const cases = lines.map((line, i) => `c${i}) ${line} ;;`)
      writeFileSync(join(cwd, 'steps.sh'), ['case $1 in', ...cases, 'esac'].join('\n'))
      bash(existing.map(name => FILES[name]?.setup).join('\n'), cwd)
      return cwd
    }
    const dumpsOf = (cwd: string): string[] =>
      bash([...Object.values(FILES).map(({ dump }) => dump), "ls | grep -v '[.]old$'"].join('; echo ==; '), cwd).split(
        '=='
      )

    const cwd = await prepare()
    const request = isScript ? { command: 'sh steps.sh {}', values: ids } : { command: '{}', values: lines }
    const summary = await client.map({ cwd, ...request, overwrite, jobs, network })
    expect(summary).toMatchObject({ succeeded: ids.length, failed: 0 })
    const actual = dumpsOf(cwd)
    const order = commonOrder(ids, actual.slice(0, -1))
    expect(order.toSorted(), actual.join('==')).toEqual(ids)
    const serial = await prepare()
    bash(order.map(id => `sh steps.sh ${id}`).join('\n'), serial)
    expect(actual).toEqual(dumpsOf(serial))
  })
  await fc.assert(property, { ...parameters, endOnFailure: true })
}
