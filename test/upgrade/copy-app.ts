import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { compileWat } from '../support/wasm.ts'

const COPY = `(module
  (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 2)
  (data (i32.const 0) "data.bincopy")
  (func (export "_start")
    (drop (call $open (i32.const 5) (i32.const 0) (i32.const 0) (i32.const 8) (i32.const 0)
      (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 16)))
    (drop (call $open (i32.const 6) (i32.const 0) (i32.const 8) (i32.const 4) (i32.const 1)
      (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 20)))
    (i32.store (i32.const 32) (i32.const 1024))
    (i32.store (i32.const 36) (i32.const 65536))
    (drop (call $read (i32.load (i32.const 16)) (i32.const 32) (i32.const 1) (i32.const 36)))
    (drop (call $write (i32.load (i32.const 20)) (i32.const 32) (i32.const 1) (i32.const 24)))
    (drop (call $write (i32.const 1) (i32.const 32) (i32.const 1) (i32.const 24)))
    (call $exit (i32.eq (i32.load8_u (i32.const 1024)) (i32.const 33)))))`

/** Writes an app that copies its chunk to its result and its log, and fails on a chunk that starts with "!". */
export async function writeCopyApp(dir: string): Promise<void> {
  const manifest = { name: 'copy', version: '1.0', type: 'app', entrypoint: 'app.wasm', platform: 'wasm' }
  await mkdir(join(dir, 'app'), { recursive: true })
  await writeFile(join(dir, 'manifest.json'), JSON.stringify(manifest))
  await writeFile(join(dir, 'app/app.wasm'), await compileWat(COPY))
}

/** Options of `job run` with which the app's output, a file named `result`, equals its input. */
export const LINE_BY_LINE = '--partitioner lines --param partitioner.count=1 --assembler concat'

export const numberedLines = (text: string, count: number): string =>
  Array.from({ length: count }, (_, i) => `${text} ${i}\n`).join('')
