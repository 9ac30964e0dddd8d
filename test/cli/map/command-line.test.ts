import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { gzipSync } from 'node:zlib'
import { beforeAll, expect, it, vi } from 'vitest'
import { parseBlockSize, parseJobs, parseMemory, secondsFrom } from '../../../src/cli/map/option-values.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { captureStdout } from './support.ts'

beforeAll(async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  process.chdir(
    await folder({
      gaps: 'a\n\nc\n',
      ragged: 'a , b\nc\n',
      nulls: 'a\0b\0c\0d\0e\0',
      tabs: 'x\ty\n1\t2\n',
      'caps.csv': 'ID,Name\n1,lamp\n',
      'excel.csv.gz': gzipSync('sep=;\r\nname ; city\r\n"Ann";"Rome, IT"\r\n;\r\n'),
      'padded.csv': 'id, name\n1 , a;b\n',
      'uneven.csv': 'a,b\n1\n',
      'latin1.csv': Buffer.from('name\nM\xfcller\n', 'latin1'),
      long: 'x'.repeat(200_000),
      'odd/ok': ''
    })
  )
  await writeFile(Buffer.from('odd/caf\xe9', 'latin1'), '')
})

/** `␣` is a space within a word. */
const wordsOf = (line: string): string[] => line.split(' ').map(word => word.replaceAll('␣', ' '))

async function dryRun(line: string) {
  const printed = captureStdout()
  let stderr = ''
  captureStream('stderr', text => (stderr += text))
  const code = await runCommand(['node', 'nightshift', 'map', '--dry-run', ...wordsOf(line)])
  return { code, stdout: printed(), stderr }
}

/** Runs printed commands, in which `show` prints its arguments, so that the style of quoting does not matter. */
function evaluated(script: string): string {
  return execFileSync('bash', ['-c', `PARALLEL_JOBSLOT=1; show() { printf '[%s]' "$@"; echo; }\n${script}`], {
    encoding: 'utf8'
  })
}

it.each([
  'show ::: a b ::: 1 2 :::+ x y z',
  '--xapply show ::: a b c ::: 1 2',
  'show {1}={2} :::: gaps :::+ 1 2 3',
  '-C , show x{1}x {2} :::: ragged',
  '-d \\0 -n2 -a nulls show',
  '--header : show {y} {x} :::: tabs',
  'show {.} {/} {//} {/.} ::: .rc a/b/ a. /x a//b a.b/c',
  '--plus show {+/} {+.} {+..} {..} {/..} {##} {0#} {:2} {:1:3} {1+.} ::: d/e/a.tar.gz x.y.z',
  '--plus show {#.*b} {##.*b} {%b.*} {%%b.*} {/b/X} {//b/X} {/#a/X} {/%c/X} {^a} {^^b} {,,C} ::: abCabc',
  '-N2 show a{}b {1}-{2} ::: 1 2␣2 3',
  '-P2 -X show␣<gaps␣a{}b␣{.}␣c ::: 1.x 2␣2 3 4 5',
  '-j3 -m show {} end ::: 1 2 3 4',
  "-j1 show␣{%}␣'a{%}'␣$(({%}+1)) ::: a",
  '-j1 show gpu{%} {} ::: a␣b',
  'echo -n -- x ::: a',
  '{} ::: show␣a␣b'
])('builds the commands of GNU parallel for: %s', async line => {
  const expected = execFileSync('parallel', ['--will-cite', '-k', '--dry-run', ...wordsOf(line)], { encoding: 'utf8' })
  const { code, stdout, stderr } = await dryRun(line)
  expect([code, stderr]).toEqual([0, ''])
  expect(evaluated(stdout)).toBe(evaluated(expected))
})

it.each([
  ['--rows caps.csv -- echo {id} {name}', 'echo 1 lamp\n'],
  ['--rows excel.csv.gz -- echo {city} {name}', "echo 'Rome, IT' Ann\n"],
  ['--rows padded.csv --trim r -- {}', "1 'a;b'\n"],
  ['--csv --skip-first-line echo {2} :::: caps.csv', 'echo lamp\n'],
  ['--lines gaps --grid n=1,2 -- echo {1}{n}', 'echo a1\necho a2\necho c1\necho c2\n'],
  ['--lines gaps -- echo {1}{2} :::+ 1 2 3', 'echo a1\necho 2\necho c3\n'],
  ['[!n]a?s -- cut -d | -f1', "cut -d '|' -f1 gaps\ncut -d '|' -f1 tabs\n"]
])('expands %s', async (line, stdout) => {
  expect(await dryRun(line)).toEqual({ code: 0, stdout, stderr: '' })
})

it.each([
  ['--rows caps.csv -- echo {id} {price}', '{price}'],
  ['echo {1} {2} ::: a', '{2}'],
  ['sort {} > {}.out ::: a', "'>'"],
  ['ls $PATH/{} ::: a', '$PATH'],
  ['echo $(({}+1)) ::: 1', '$(('],
  ['odd gaps -- wc', 'odd'],
  ['--trust open ls ::: odd', 'odd']
])('warns about %s', async (line, named) => {
  expect(await dryRun(line)).toMatchObject({ code: 0, stderr: expect.stringContaining(named) })
})

it.each([
  ['echo {= s/a/b/ =} ::: a', 'NS_E_USAGE'],
  ['--tagstring {1=$_++=} echo ::: a', 'NS_E_USAGE'],
  ['--plus echo {choose_k} ::: a', 'NS_E_USAGE'],
  ['-S host echo ::: a', 'NS_E_USAGE'],
  ['-C ( echo ::: a', 'NS_E_USAGE'],
  ['-C [[:space:]] echo ::: a', 'NS_E_USAGE'],
  ['--image alpine echo {%} ::: a', 'NS_E_USAGE'],
  ['--in-place --retries 3 echo ::: a', 'NS_E_USAGE'],
  ['--pipe cat ::: a', 'NS_E_USAGE'],
  ['--lines gaps', 'NS_E_USAGE'],
  ['--pipe --shuf -a gaps cat', 'NS_E_USAGE'],
  ['--retry-failed', 'NS_E_USAGE'],
  ['--retry-failed --joblog gaps', 'NS_E_INPUT_UNREADABLE'],
  ['--rows caps.csv -n2 echo {id}', 'NS_E_USAGE'],
  ['odd/* -- wc', 'NS_E_INPUT_UNREADABLE'],
  ['--rows uneven.csv echo', 'NS_E_INPUT_UNREADABLE'],
  ['--rows latin1.csv echo', 'NS_E_INPUT_UNREADABLE'],
  ['--pipepart -a odd cat', 'NS_E_INPUT_UNREADABLE'],
  ['--lines /dev/zero echo', 'NS_E_INPUT_UNREADABLE'],
  ['--rows /dev/zero echo', 'NS_E_INPUT_UNREADABLE'],
  ['-d , -a /dev/zero echo', 'NS_E_TOO_LARGE'],
  ['--lines long echo', 'NS_E_TOO_LARGE'],
  [`echo${' ::: 1 2 3 4'.repeat(10)}`, 'NS_E_TOO_LARGE']
])('refuses %s', async (line, code) => {
  expect(await dryRun(line)).toMatchObject({ stdout: '', stderr: expect.stringContaining(code) })
})

it('parses counts, sizes and times', () => {
  expect(['4', '+0', '-1', '-9', '200%', '0'].map(text => parseJobs(text)(8))).toEqual([4, 8, 7, 1, 16, 256])
  expect(['3G', '3', '512MiB', '1.5gb'].map(parseMemory)).toEqual([3, 3, 0.5, 1.5])
  expect(['7', '1k', '1K', '2M', '-1'].map(parseBlockSize)).toEqual([7, 1000, 1024, 2_097_152, -1])
  expect(['0.5', '5m', '1h30m'].map(secondsFrom(0))).toEqual([0.5, 300, 5400])
  for (const parse of [parseJobs, parseMemory, parseBlockSize, secondsFrom(0)])
    for (const text of ['', '3x', '-5%']) expect(() => parse(text)).toThrow()
})
