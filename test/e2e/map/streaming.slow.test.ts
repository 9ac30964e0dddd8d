import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
})
afterAll(async () => await machines.close())

/** `await CONDITION` keeps a producer's output open until the commands have had an effect. */
const PRELUDE = `await() { for _ in $(seq 1200); do eval "$1" && return; sleep 0.1; done; echo "never true: $1" >&2; exit 1; }`
const MAP = 'nightshift map'
const PARALLEL = 'parallel --will-cite -k'
let runs = 0

/** Runs a script in a new directory, with `P` standing for the program. */
async function run(script: string, program = MAP): Promise<string> {
  const functions = `${PRELUDE}\nP() { timeout 200 ${program} "$@"; }`
  const { stdout, stderr } = await machines.run(`${functions}\n${script}`, { cwd: `${++runs}/work` })
  expect(stderr).not.toContain('never true')
  return stdout
}

describe('while standard input is open', () => {
  it.each([
    [`'echo {#} {}'`, String.raw`a\nb c\nha`, String.raw`lf\n\nlast`],
    [`-0 -N2 'echo {#} {2} {1}'`, String.raw`a\0b\0c\0`, String.raw`d\0e\0f\0`],
    [`--header : --colsep , 'echo {#} {city} {name}'`, String.raw`name,city\nAnn,Rome\n`, String.raw`Bo,Oslo\n`],
    [`--pipe -N2 --header : 'tr -d "\\n"; echo'`, String.raw`h\n1\n2\n3\n`, String.raw`4\n5\n6\n7\n`]
  ])('runs %s, and prints what GNU parallel does', async (line, early, late) => {
    const streamed = await run(`(printf '${early}'; await 'test -s out'; printf '${late}') | P ${line} >out; cat out`)
    expect(streamed).toBe(await run(`printf '${early}${late}' | P ${line}`, PARALLEL))
  })

  it('splits a large stream into the blocks of a complete one, as --resume shows', async () => {
    const line = `--pipe --block 3M 'tee part{#} | wc -l'`
    const script = `(seq 2600000; await 'test -s out'; seq 500000) | P ${line} >out
      awk '{ sum += $1 } END { print sum }' out
      cat part* | cmp - <(seq 2600000; seq 500000) && (seq 2600000; seq 500000) | P --resume ${line} | wc -l`
    expect(await run(script)).toBe('3100000\n0\n')
  })

  it('shows a command the file that was replaced just before its line', async () => {
    const script = `(for n in 1 2 3; do echo $n >new; mv new data; echo data; await "[ \\$(wc -l <out) = $n ]"; done) |
      P -j2 cat >out; cat out`
    expect(await run(script)).toBe('1\n2\n3\n')
  })

  it('lets a late command write to a directory that no earlier one named, and joins appends', async () => {
    const script = `mkdir ../a ../b; echo start >log
      (echo ../a/x; await 'test -e ../a/x'; echo ../b/y; await 'test -e ../b/y'; echo z) | P 'echo {#} | tee {} >>log'
      echo $?; cat ../a/x ../b/y z log`
    expect(await run(script)).toBe('0\n1\n2\n3\nstart\n1\n2\n3\n')
  })

  it('applies writes to shared files while it waits, and loses no update', async () => {
    const script = `echo 0 >count
      (echo a; await 'test -s log'; echo b; await 'grep -q b log'; echo c; echo d; echo e) |
      P 'n=$(cat count); echo $((n + 1)) >count; echo {} >>log'
      cat count; sort log`
    expect(await run(script)).toBe('5\na\nb\nc\nd\ne\n')
  })

  it('ends on --halt without waiting for the input', async () => {
    const script = `(echo 1; await 'test -e ended') | { P --retries 1 --halt now,fail=1 exit; echo $?; touch ended; }`
    expect(await run(script)).toBe('3\n')
  })

  it('finishes the earlier commands when a late line is invalid', async () => {
    const script = String.raw`(echo a; await 'test -e a'; printf '\xff\n') | P touch 2>err; echo $?; grep -om1 'NS_E_[A-Z_]*' err`
    expect(await run(script)).toBe('1\nNS_E_INPUT_UNREADABLE\n')
  })

  it('stores all commands for job retry', async () => {
    const script = `(echo a; await 'test -e a'; echo b) | P --retries 1 '[ {#} = 1 -o -e fixed ] && touch {}'
      touch fixed
      nightshift job retry $(nightshift job list --output json | grep -o 'j-[a-z2-7]\\{16\\}' | head -1) >&2; ls`
    expect(await run(script)).toBe('a\nb\nfixed\n')
  })
})

describe('like GNU parallel', () => {
  it.each([
    [MAP, MAP],
    [PARALLEL, MAP],
    [MAP, PARALLEL]
  ])('--retry-failed runs the failures that "%s" has logged with "%s"', async (first, second) => {
    const script = `${first} --joblog log '[ {#} = 1 -o -e fixed ] && echo {#} {}' ::: one "it's two" '$three'
      touch fixed; P --retry-failed --joblog log; echo $?
      P --retry-failed --joblog log; tail -n 2 log | cut -f1,7 | sort`
    expect(await run(script, second)).toBe("1 one\n2 it's two\n3 $three\n0\n2\t0\n3\t0\n")
  })

  it.each([MAP, PARALLEL])('%s --shuf numbers every combination once, in a new order', async program => {
    const lines = (await run(`P --shuf --dry-run 'echo {#} {1}{2}' ::: {a..j} ::: {0..9}`, program)).trim().split('\n')
    const values = lines.map(line => line.split(' ')[2])
    expect(lines.map(line => Number(line.split(' ')[1]))).toEqual(Array.from({ length: 100 }, (_, i) => i + 1))
    expect(new Set(values).size).toBe(100)
    expect(values).not.toEqual(values.toSorted())
  })

  it.each([MAP, PARALLEL])(
    '%s --timeout 200% kills a command that started before the median was known',
    async program => {
      // Nothing has a timeout until the first success, so no load can make the short command fail.
      const script = `P -j2 --retries 1 --timeout 200% --joblog log 'sleep {}; echo {}' ::: 600 0.5
      awk 'NR > 1 { print $1, ($7 != 0 || $8 != 0) }' log | sort`
      expect(await run(script, program)).toBe('0.5\n1 1\n2 0\n')
    }
  )
})
