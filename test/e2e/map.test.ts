import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, readdir, readFile, stat, writeFile } from 'node:fs/promises'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { CommandFolder, endOf, until } from '../support/command.ts'
import { folder as folderWith } from '../support/folder.ts'
import { SLOW } from '../support/full.ts'

let folder: CommandFolder
/** Says the path that was asked for; but /late only when the test says so. */
let late: ServerResponse | undefined
const server = createServer((request, response) => {
  if (request.url === '/late') late = response
  else response.end(`${request.url}\n`)
})

const at = (...path: readonly string[]): string => join(folder.dir, ...path)
const address = (path: string): string => `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`

beforeAll(async () => {
  server.listen(0, '127.0.0.1')
  folder = await CommandFolder.make()
  await writeFile(at('get.mjs'), 'process.stdout.write(await (await fetch(process.argv[2])).text())')
  const up = await folder.run(['cluster', 'up', '--workers', '2'])
  expect(up.code, up.stderr).toBe(0)
}, 180_000)
afterAll(async () => {
  server.closeAllConnections()
  server.close()
  await folder.run(['cluster', 'down', '--yes'])
  await folder.remove()
}, 60_000)

it('a command runs for each file, and what it leaves comes back beside the caller', async () => {
  const names = ['plain', "it's two", 'new\nline', '-dash', 'über 🌙']
  await mkdir(at('in'))
  for (const name of names) await writeFile(at('in', `${name}.txt`), `${name}\n`)
  await writeFile(at('plain.up'), 'mine')
  await writeFile(at('upper.sh'), 'tr a-z A-Z <"$1" >"$2"; cat "$2"; [ "$1" != "in/-dash.txt" ] || exit 4')
  const ran = await folder.run(['map', 'in/*.txt', '-j', '2', '--', 'sh', 'upper.sh', '{}', '{/.}.up'])
  expect(ran, ran.stderr).toMatchObject({ code: 3, stdout: "-DASH\nIT'S TWO\nNEW\nLINE\nPLAIN\nüBER 🌙\n" })
  expect(ran.stderr).toContain('4 of 5 done')
  expect(ran.stderr).toContain('sh upper.sh in/-dash.txt ./-dash.up: exit code 4')
  expect(ran.stderr).toContain("nightshift map --resume-failed 'in/*.txt' -j 2 -- sh upper.sh {} {/.}.up")
  expect((await readdir(folder.dir)).filter(name => name.includes('.up')).sort()).toEqual(
    [...names.map(name => `${name}.up`), 'plain.up.old'].sort()
  )
  expect(await readFile(at('plain.up'), 'utf8')).toBe('PLAIN\n')
  expect(await readFile(at('plain.up.old'), 'utf8')).toBe('mine')
})

it('no file of another folder runs beside the script, or comes back there', async () => {
  const theirs = await folderWith({ helper: 'console.log("theirs")' })
  await writeFile(at('helper.js'), 'console.log("mine")')
  await writeFile(at('copy.cjs'), 'require("./helper"); require("fs").copyFileSync(...process.argv.slice(2))')
  for (const words of [
    [`${theirs}/*`, '--', 'node', 'copy.cjs', '{}', '{}.copy'],
    ['--tf', `${theirs}/{}`, '--', 'node', 'copy.cjs', 'from-outside/{}', 'from-outside/{}.2', ':::', 'helper']
  ]) {
    const ran = await folder.run(['map', '--basefile', 'helper.js', ...words])
    expect(ran, ran.stderr).toMatchObject({ code: 0, stdout: 'mine\n' })
  }
  expect((await readdir(at('from-outside'))).sort()).toEqual(['helper.2', 'helper.copy'])
})

it('commands on addresses have the network, and a killed call goes on where it was', async () => {
  await writeFile(at('urls.txt'), ['/1', '/2', '/late'].map(path => `${address(path)}\n`).join(''))
  const args = ['--lines', 'urls.txt', '--chunk', '1', '--', 'node', 'get.mjs', '{}']
  const killed = folder.start(['map', ...args])
  let printed = ''
  killed.stdout?.on('data', (part: Buffer) => {
    printed += part.toString()
  })
  await until(async () => printed.endsWith('2\n') && late !== undefined, 120_000)
  killed.kill('SIGKILL')
  await once(killed, 'close')
  expect(printed).toBe('/1\n/2\n')
  const again = folder.start(['map', '--resume', ...args])
  late?.end('at last\n')
  const rest = await endOf(again)
  expect(rest.code, rest.stderr).toBe(0)
  // what was printed last may not have been noted yet: it comes twice rather than never
  expect(rest.stdout).toMatch(/^(\/2\n)?at last\n$/)
  expect(rest.stderr).toMatch(/[12] of 3 are done already/)
})

it('a result that cannot be placed here costs no other', async () => {
  await mkdir(at('made-2'))
  const ran = await folder.run(['map', '--', 'sh', '-c', 'echo $1 >made-$1', 'sh', '{}', ':::', '1', '2', '3'])
  expect(ran, ran.stderr).toMatchObject({ code: 3 })
  expect(ran.stderr).toContain('2 of 3 done')
  expect(ran.stderr).toContain('made-2 is a folder')
  expect(await readFile(at('made-3'), 'utf8')).toBe('3\n')
})

it('commands whose results are compared, which name no times, go to a machine a few at a time', async () => {
  const values = Array.from({ length: 24 }, (_, i) => String(i))
  const ran = await folder.run(['map', '--trust', 'open', '-j', '1', '--', 'echo', '{}', ':::', ...values])
  expect(ran, ran.stderr).toMatchObject({ code: 0, stdout: values.map(value => `${value}\n`).join('') })
  expect(ran.stderr).not.toMatch(/up to \d{4,} go/)
})

it.runIf(SLOW)('results of others are taken from a job that ended while the call was dead', async () => {
  const line = 'sleep 6; echo $1 | tee über-$1; [ $1 != 2 ]'
  const args = ['--trust', 'open', '--chunk', '1', '--', 'sh', '-c', line, 'sh', '{}', ':::', '1', '2', '3']
  const isAnyOpen = async (): Promise<boolean> =>
    /"(RUNNING|STALLED|ASSEMBLING)"/.test((await folder.run(['job', 'list', '--output', 'json'])).stdout)
  const killed = folder.start(['map', ...args])
  const closed = once(killed, 'close')
  await until(isAnyOpen, 120_000)
  killed.kill('SIGKILL')
  await closed
  await until(async () => !(await isAnyOpen()), 120_000)
  const rest = await folder.run(['map', '--resume', ...args])
  expect(rest, rest.stderr).toMatchObject({ code: 3, stdout: expect.stringMatching(/3\n$/) })
  expect(rest.stderr).toContain('exit code 1')
  expect(rest.stderr).not.toContain('wrote among its files')
  expect(await readFile(at('from-others', 'über-3'), 'utf8')).toBe('3\n')
})

it('what comes by a coordinator on another machine runs by itself nowhere, and replaces nothing', async () => {
  const { url, key } = JSON.parse((await folder.run(['key', 'create', 'laptop', '--output', 'json'])).stdout)
  const laptop = await CommandFolder.make()
  try {
    const login = await laptop.run(['login', String(url)], `${key}\n`)
    expect(login.code, login.stderr).toBe(0)
    await writeFile(join(laptop.dir, 'mine.txt'), 'mine')
    const line = 'echo theirs >.bashrc; echo theirs >mine.txt; echo theirs >$(echo json).py'
    const ran = await laptop.run(['map', '--', 'sh', '-c', line, ':::', '1'])
    expect(ran.code, ran.stderr).toBe(0)
    expect(await readdir(laptop.dir)).not.toContain('.bashrc')
    expect(await readFile(join(laptop.dir, 'mine.txt'), 'utf8')).toBe('mine')
    expect(await readFile(join(laptop.dir, 'mine.txt.new'), 'utf8')).toBe('theirs\n')
    expect(await readdir(join(laptop.dir, 'from-others'))).toEqual(['json.py'])
    expect(ran.stderr).toContain('json.py went to from-others/')
  } finally {
    await laptop.remove()
  }
})

it('lines show while their command runs, which reads its input without a copy', async () => {
  late = undefined as ServerResponse | undefined
  const input = randomBytes(1024 ** 2)
  await writeFile(at('input.bin'), input)
  await writeFile(
    at('steps.sh'),
    `echo one; node get.mjs ${address('/late')}; echo "echo made" >made.sh; chmod +x made.sh`
  )
  const words = ['map', '--line-buffer', '--tag', '--network', '--bf', 'get.mjs', '--', 'sh', 'steps.sh', '{}']
  const started = folder.start([...words, ':::', 'input.bin'])
  let printed = ''
  started.stdout?.on('data', (part: Buffer) => {
    printed += part.toString()
  })
  await until(async () => printed !== '' && late !== undefined, 120_000)
  expect(printed).toBe('input.bin\tone\n')
  const sha256 = createHash('sha256').update(input).digest('hex')
  const stored = ['coordinator', 'worker-1', 'worker-2'].map(
    async node =>
      (await stat(at('cluster', node, 'blobs', 'large', sha256.slice(0, 2), sha256)).catch(() => undefined))?.ino
  )
  const files = (await Promise.all(stored)).filter(file => file !== undefined)
  expect([files.length, new Set(files).size]).toEqual([2, 1])
  late?.end('two\n')
  const { code, stderr } = await endOf(started)
  expect(code, stderr).toBe(0)
  expect(printed).toBe('input.bin\tone\ninput.bin\ttwo\n')
  expect((await stat(at('made.sh'))).mode & 0o100).toBe(0o100)
})

it.each([
  ['standard output', []],
  ['--results', ['--results', 'printed', '--output', 'json']]
])('a call does not end well when the disk has cut off what went to %s', async (_, options) => {
  const ran = await folder.runWithLittleRoom(['map', ...options, '--', 'head -c {} /dev/zero', ':::', '17000'], 'cut')
  expect(ran).toMatchObject({ code: 1, stderr: expect.stringContaining('EFBIG') })
})

it.runIf(SLOW)('commands run in an image that is made from a list of packages, with the network too', async () => {
  await mkdir(at('tools'))
  await writeFile(at('tools', 'image.json'), '{"debian": ["hello"]}')
  const line = 'hello -g {/}; wget -qO- {}; echo {/} >{/}.txt'
  const ran = await folder.run(['map', '--image', './tools', '--', line, ':::', address('/a'), address('/b')])
  expect(ran, ran.stderr).toMatchObject({ code: 0, stdout: 'a\n/a\nb\n/b\n' })
  expect(await readFile(at('b.txt'), 'utf8')).toBe('b\n')
})
