import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { extname, join } from 'node:path'
import { afterAll, beforeAll } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { type Cut, Sandbox } from '../sandboxed.ts'

type Params = Record<string, unknown>
/** Turns a chunk into its result files. */
export type App = (
  chunk: Buffer,
  input: string,
  index: number
) => Record<string, Buffer> | Promise<Record<string, Buffer>>

export const copyAs =
  (extension?: string): App =>
  (chunk, input) => ({ [`p${extension ?? extname(input)}`]: chunk })

/** An app that runs ffmpeg on its chunk. */
export const convertTo =
  (extension: string, options = ''): App =>
  async chunk => {
    const dir = await folder({ 'data.bin': chunk })
    ffmpeg(dir, `-i data.bin ${options} p${extension}`)
    return { [`p${extension}`]: readFileSync(join(dir, `p${extension}`)) }
  }

/** The system's ffmpeg makes and reads the files. The engines take theirs from PATH, so other versions can be tried. */
export function ffmpeg(cwd: string, line: string, program = 'ffmpeg'): Buffer {
  const env = { PATH: `/usr/bin:${process.env['PATH'] ?? ''}` }
  return execFileSync(program, ['-v', 'error', ...line.trim().split(/\s+/)], {
    cwd,
    env,
    stdio: 'pipe',
    maxBuffer: 2 ** 26
  })
}

/** Engines in a sandbox that lives as long as the test file. */
export function useEngines() {
  let sandbox: Sandbox
  beforeAll(async () => {
    sandbox = await Sandbox.open()
  })
  afterAll(async () => await sandbox.close())
  return {
    async cut(engine: string, dir: string, params: Params, names = readdirSync(dir)) {
      const files = Object.fromEntries(names.map(name => [name, readFileSync(join(dir, name))]))
      return { ...(await sandbox.partition(engine, files, params)), warnings: sandbox.warnings }
    },
    async join(engine: string, cut: Cut, app: App, params: Params = {}) {
      const inputs = (cut.notes as { name: string; chunks: number }[]).flatMap(it =>
        Array<string>(it.chunks).fill(it.name)
      )
      const results = await Promise.all(cut.chunks.map(async (chunk, i) => await app(chunk, inputs[i]!, i)))
      const files = await sandbox.assemble(engine, results, params, cut)
      return { out: await folder(files), names: Object.keys(files).sort(), warnings: sandbox.warnings }
    }
  }
}
