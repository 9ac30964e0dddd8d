import { execFile } from 'node:child_process'
import { chmod, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { promisify } from 'node:util'
import { createWriteStream } from 'node:fs'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import {
  batchIntoChunks,
  type IsolatedCommand,
  mapApp,
  readParts,
  type RunSettings
} from '../../../src/commands/client/isolated/chunks.ts'
import { DelimitedOutputReader, parseExitRecords } from '../../../src/commands/client/isolated/result-log.ts'
import { FileFinder } from '../../../src/commands/client/template/file-finder.ts'
import { fill } from '../../../src/commands/client/template/replacement.ts'
import type { Manifest } from '../../../src/model/block.ts'

const run = promisify(execFile)
const TOKEN = 'f'.repeat(32)

let dir: string
let home: string
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  home = join(dir, 'home')
  await mkdir(home)
})
afterEach(async () => {
  await rm(dir, { recursive: true, force: true })
})

async function writeUserFile(name: string, content: string, mode = 0o644): Promise<void> {
  await mkdir(dirname(join(home, name)), { recursive: true })
  await writeFile(join(home, name), content)
  await chmod(join(home, name), mode)
}

async function commandsOn(names: readonly string[], words: readonly string[]): Promise<IsolatedCommand[]> {
  const values = await new FileFinder(home, true).named(names)
  return values.map((value, i) => ({
    seq: i + 1,
    words: fill({ words }, { seq: i + 1, values: [value] }),
    files: value.file === undefined ? [] : [value.file]
  }))
}

interface Ran {
  /** Output files and their content, by chunk. */
  readonly files: Readonly<Record<string, string>>[]
  readonly printed: string[]
  readonly errors: string[]
  readonly exitCodes: number[]
}

/** Runs commands as a worker does, without the sandbox. */
async function runCommands(
  commands: readonly IsolatedCommand[],
  { size = 100, base = [], ...settings }: { size?: number; base?: readonly string[] } & Partial<RunSettings> = {}
): Promise<Ran> {
  const chunks = batchIntoChunks(commands, () => size)
  const baseFiles = (await new FileFinder(home, true).named(base)).flatMap(({ file }) => file ?? [])
  const app = await mapApp({ name: 'x', entrypoint: 'main.sh', platform_config: {} } as Manifest, chunks, baseFiles, {
    token: TOKEN,
    tries: 1,
    clock: true,
    env: {},
    ...settings
  })
  for (const file of app.block.files) {
    await mkdir(dirname(join(dir, 'app', file.path)), { recursive: true })
    await pipeline(app.open(file), createWriteStream(join(dir, 'app', file.path)))
  }
  const ran: Ran = { files: [], printed: [], errors: [], exitCodes: [] }
  for (const [i, chunk] of chunks.entries()) {
    const results = join(dir, 'results')
    for (const folder of ['task', 'results']) await mkdir(join(dir, folder), { recursive: true })
    await pipeline(readParts(chunk.parts), createWriteStream(join(dir, 'task/data.bin')))
    const env = {
      PATH: `${join(home, 'bin')}:${process.env['PATH'] ?? ''}`,
      CHUNK_NUMBER: String(i),
      TASK_DIR: join(dir, 'task'),
      TASK_RESULTS_DIR: results
    }
    await run('sh', ['main.sh'], { cwd: join(dir, 'app'), env })
    const work = join(results, String(i))
    const logs = join(work, '.nightshift')
    ran.exitCodes.push(...parseExitRecords(await readFile(join(logs, 'ends'), 'utf8')).map(({ exitCode }) => exitCode))
    for (const [name, texts] of [
      ['out', ran.printed],
      ['err', ran.errors]
    ] as const) {
      const reader = new DelimitedOutputReader(once(await readFile(join(logs, name))), TOKEN)
      for (let at = 0; at < chunk.commands.length; at++) texts.push(await textOf(reader.next()))
    }
    ran.files.push(await contents(work))
    await rm(results, { recursive: true })
  }
  return ran
}

async function* once(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  // Split the stream so that delimiters span reads.
  for (let at = 0; at < bytes.length; at += 7) yield bytes.subarray(at, at + 7)
}

async function textOf(data: AsyncIterable<Uint8Array>): Promise<string> {
  const parts: Uint8Array[] = []
  for await (const part of data) parts.push(Uint8Array.from(part))
  return Buffer.concat(parts).toString()
}

async function contents(folder: string): Promise<Record<string, string>> {
  const found: Record<string, string> = {}
  for (const entry of await readdir(folder, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name).slice(folder.length + 1)
    if (entry.isFile() && !/^\.nightshift\/(out|err|ends)$/.test(path))
      found[path.replace(/^\.nightshift\/\d+\//, '')] = await readFile(join(folder, path), 'utf8')
  }
  return found
}

describe('the command runner', () => {
  it.each(['out', 'err'])('fails when a full disk truncates its copy of %s', async stream => {
    await writeUserFile('a.txt', 'a')
    await writeUserFile('bin/tee', `#!/bin/sh\ncase $2 in */${stream}) cat; exit 1 ;; esac\ncat >>"$2"\n`, 0o755)
    await expect(runCommands(await commandsOn(['a.txt'], ['cat', '{}']))).rejects.toMatchObject({ code: 1 })
  })

  it('fails on a shrunken input instead of leaking bytes of the next file', async () => {
    await writeUserFile('inbox/a.txt', 'theirs')
    await writeUserFile('private/b.txt', 'secret')
    const commands = await commandsOn(['*/*.txt'], ['cat', '{}'])
    await writeUserFile('inbox/a.txt', 'a')
    await expect(runCommands(commands)).rejects.toThrow('inbox/a.txt had 6 bytes, and has only 1 now')
  })

  it('gives each command its input and collects its outputs', async () => {
    for (const name of ['in/a b.txt', "in/it's.txt", 'in/ü🌙.txt', '-n.txt'])
      await writeUserFile(name, `content of ${name}`)
    const commands = await commandsOn(['in/*', '-n.txt'], ['cp', '{}', '{/.}.copy'])
    for (const size of [1, 100]) {
      const { files, exitCodes } = await runCommands(commands, { size })
      expect(exitCodes).toEqual([0, 0, 0, 0])
      expect(Object.assign({}, ...files)).toEqual({
        'a b.copy': 'content of in/a b.txt',
        "it's.copy": "content of in/it's.txt",
        'ü🌙.copy': 'content of in/ü🌙.txt',
        '-n.copy': 'content of -n.txt'
      })
    }
  })

  it('returns files whose names are not valid result paths', async () => {
    await writeUserFile('two\nlines\\.txt', 'x')
    const { files } = await runCommands(await commandsOn(['*.txt'], ['cp', '{}', '{.}.copy']))
    const [first = {}] = files
    const name = Object.keys(first).find(path => path.endsWith('.name')) ?? ''
    expect(first[name]).toBe('./two\nlines\\.copy')
    expect(first[name.replace(/name$/, 'file')]).toBe('x')
  })

  it('captures exact output and exit codes', async () => {
    const commands = await commandsOn([], []).then(() =>
      ["printf 'no newline'", 'echo a; echo b >&2; exit 3', 'true', 'kill -9 $$'].map((line, i) => ({
        seq: i + 1,
        words: fill({ words: [line] }, { seq: i + 1, values: [] }),
        files: []
      }))
    )
    for (const size of [1, 100])
      expect(await runCommands(commands, { size })).toMatchObject({
        printed: ['no newline', 'a\n', '', ''],
        errors: ['', 'b\n', '', expect.any(String)],
        exitCodes: [0, 3, 0, 137]
      })
  })

  it("runs the user's programs and returns only modified inputs", async () => {
    await writeUserFile('a.txt', 'a')
    await writeUserFile('b.txt', 'b')
    await writeUserFile('tool/change.sh', '#!/bin/sh\n[ "$1" = a.txt ] || echo "$GREETING" >>"$1"\n', 0o755)
    const commands = await commandsOn(['*.txt'], ['./tool/change.sh', '{}'])
    const { files } = await runCommands(commands, { base: ['tool/change.sh'], env: { GREETING: "it's" } })
    expect(files).toEqual([{ 'b.txt': "bit's\n" }])
  })

  const line = (text: string, seq = 1): IsolatedCommand => ({
    seq,
    words: fill({ words: [text] }, { seq, values: [] }),
    files: []
  })

  it('gives every command and every attempt a fresh directory', async () => {
    const counting = [1, 2, 3].map(seq => line('echo x >>tmp; grep -c x tmp', seq))
    expect((await runCommands(counting)).printed).toEqual(['1\n', '1\n', '1\n'])
    await writeUserFile('t', '1\n2\n3\n')
    const failsOnce = await commandsOn(['t'], [`sed -i 1d {}; ! mkdir ${home}/tried`])
    expect(await runCommands(failsOnce, { tries: 3 })).toMatchObject({ exitCodes: [0], files: [{ t: '2\n3\n' }] })
  })

  it('names the interpreter that a script lacks', async () => {
    await writeUserFile('bin/align', '#! /missing/shell -e\n')
    await chmod(join(home, 'bin/align'), 0o755)
    const { errors } = await runCommands([line('true|align >out')])
    expect(errors).toEqual([expect.stringMatching(/align is a script for \/missing\/shell\b/)])
  })

  it('returns a modified input regardless of its mtime', async () => {
    await writeUserFile('a', 'old')
    const { files } = await runCommands(await commandsOn(['a'], ['printf new >b; touch -r {} b; mv b {}']))
    expect(files).toEqual([{ a: 'new' }])
  })

  it('provides stdin, output directories and exported functions', async () => {
    const commands = ['one', 'two'].map((text, i) => ({
      ...line(`f >out/${i}`, i),
      stdin: [Buffer.from('>'), Buffer.from(text)],
      directories: ['out']
    }))
    const { files } = await runCommands(commands, { env: { 'BASH_FUNC_f%%': '() { cat; }' } })
    expect(files).toEqual([{ 'out/0': '>one', 'out/1': '>two' }])
  })

  it('kills a slow command and its children without timeout(1) or pgrep', async () => {
    for (const name of ['timeout', 'pgrep']) await writeUserFile(`bin/${name}`, '#!/bin/sh\nexit 127\n', 0o755)
    expect(await runCommands([line('sleep 600 | cat; true')], { timeoutS: 0.2 })).toMatchObject({ exitCodes: [124] })
    const quick = await runCommands([line('echo a; exit 3')], { timeoutS: 600 })
    expect(quick).toMatchObject({ exitCodes: [3], printed: ['a\n'], errors: [''] })
  })
})

it('splits commands into chunks by count and size', () => {
  const command = (seq: number, path: string, hostPath: string, size: number): IsolatedCommand => ({
    seq,
    words: [],
    files: [{ path, hostPath, size, modifiedMs: 0, isExecutable: false }]
  })
  const sizes = (commands: readonly IsolatedCommand[], size: number): number[] =>
    batchIntoChunks(commands, () => size).map(chunk => chunk.commands.length)
  const small = Array.from({ length: 5 }, (_, i) => command(i, `${i}`, `/${i}`, 1))
  expect(sizes(small, 2)).toEqual([2, 2, 1])
  expect(
    sizes(
      small.map(({ seq }) => command(seq, `${seq}`, `/${seq}`, 9e6)),
      5
    )
  ).toEqual([1, 1, 1, 1, 1])
  // A file shared by several commands is sent once.
  expect(batchIntoChunks([command(1, 'x', '/x', 9e6), command(2, 'x', '/x', 9e6)], () => 5)[0]?.parts).toHaveLength(1)
})
