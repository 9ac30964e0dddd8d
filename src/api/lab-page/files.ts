import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { extname, join } from 'node:path'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { PACKAGE_ROOT, VERSION } from '../../util/program-files.ts'

const TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.svg': 'image/svg+xml',
  '.wasm': 'application/wasm',
  '.zip': 'application/zip'
}
const PYODIDE_FILES = ['pyodide.asm.wasm', 'python_stdlib.zip']

export interface PageFile {
  readonly type: string
  readonly content: Buffer
  /** Browsers do not accept Brotli over plain HTTP. */
  readonly gzipped: Buffer
}

/** The files of the page and of the tab's worker, by URL path. Each is read and compressed at its first request. */
export class PageFiles {
  /** Changes with any file, so that browsers may cache them for good. */
  readonly build: string
  readonly #readers: ReadonlyMap<string, () => Promise<Buffer>>
  readonly #loaded = new Map<string, Promise<PageFile>>()

  private constructor(build: string, readers: ReadonlyMap<string, () => Promise<Buffer>>) {
    this.build = build
    this.#readers = readers
  }

  /** Reads our own files now, so that an upgrade under a running node cannot mix two builds. */
  static async open(): Promise<PageFiles> {
    const { resolve } = createRequire(import.meta.url)
    const hash = createHash('sha256')
      .update(VERSION)
      .update(await readFile(resolve('pyodide/package.json')))
    const readers = new Map<string, () => Promise<Buffer>>()
    for (const dir of ['lab-page', 'tab'])
      for (const name of (await readdir(join(PACKAGE_ROOT, 'dist', dir)).catch(() => [])).sort()) {
        if (!(extname(name) in TYPES)) continue
        const content = await readFile(join(PACKAGE_ROOT, 'dist', dir, name))
        hash.update(content)
        readers.set(`/${dir}/${name}`, async () => content)
      }
    for (const name of PYODIDE_FILES)
      readers.set(`/tab/pyodide/${name}`, async () => await readFile(resolve(`pyodide/${name}`)))
    return new PageFiles(hash.digest('hex').slice(0, 16), readers)
  }

  paths(): readonly string[] {
    return [...this.#readers.keys()]
  }

  async get(path: string): Promise<PageFile> {
    const file = this.#loaded.getOrInsertComputed(path, () => this.#load(path))
    file.catch(() => this.#loaded.delete(path))
    return await file
  }

  async #load(path: string): Promise<PageFile> {
    const content = await this.#readers.get(path)?.()
    if (content === undefined) throw new Error(`the installation lacks ${path}`)
    return { type: TYPES[extname(path)] ?? '', content, gzipped: await promisify(gzip)(content) }
  }
}
