import { mkdir, mkdtemp, rename, rm, link, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { WASI } from 'node:wasi'
import { compileWat } from '../support/wasm.ts'

/** A WASI app that writes its chunk with every bit inverted to out.bin. It fails on a chunk that starts with "FAIL". */
const INVERTER = `(module
  (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 20)
  (data (i32.const 64) "data.bin")
  (data (i32.const 80) "out.bin")
  ;; opens the file in the first directory where that works
  (func $find (param $name i32) (param $length i32) (param $flags i32) (param $rights i64) (result i32)
    (local $dir i32)
    (local.set $dir (i32.const 3))
    (loop $next
      (if (i32.eqz (call $open (local.get $dir) (i32.const 0) (local.get $name) (local.get $length) (local.get $flags)
          (local.get $rights) (i64.const 0) (i32.const 0) (i32.const 16)))
        (then (return (i32.load (i32.const 16)))))
      (local.set $dir (i32.add (local.get $dir) (i32.const 1)))
      (br_if $next (i32.lt_s (local.get $dir) (i32.const 16))))
    (call $exit (i32.const 41))
    (i32.const 0))
  (func (export "_start")
    (local $in i32) (local $out i32) (local $n i32) (local $i i32)
    (local.set $in (call $find (i32.const 64) (i32.const 8) (i32.const 0) (i64.const 2)))
    (local.set $out (call $find (i32.const 80) (i32.const 7) (i32.const 1) (i64.const 64)))
    (i32.store (i32.const 0) (i32.const 1024))
    (loop $block
      (i32.store (i32.const 4) (i32.const 1048576))
      (drop (call $read (local.get $in) (i32.const 0) (i32.const 1) (i32.const 8)))
      (local.set $n (i32.load (i32.const 8)))
      (if (i32.eqz (local.get $n)) (then (return)))
      (if (i32.eq (i32.load (i32.const 1024)) (i32.const FAILING)) (then (call $exit (i32.const 7))))
      (local.set $i (i32.const 0))
      (loop $word
        (i64.store offset=1024 (local.get $i) (i64.xor (i64.load offset=1024 (local.get $i)) (i64.const -1)))
        (local.set $i (i32.add (local.get $i) (i32.const 8)))
        (br_if $word (i32.lt_u (local.get $i) (local.get $n))))
      (i32.store (i32.const 4) (local.get $n))
      (drop (call $write (local.get $out) (i32.const 0) (i32.const 1) (i32.const 8)))
      (br $block))))`

/** @param failsOn the first four bytes of a chunk that it fails on */
export async function inverter(failsOn = 'FAIL'): Promise<Uint8Array> {
  return await compileWat(INVERTER.replace('FAILING', String(Buffer.from(failsOn).readInt32LE())))
}

export async function writeInverterApp(dir: string, failsOn?: string): Promise<void> {
  await mkdir(join(dir, 'app'), { recursive: true })
  const manifest = {
    name: 'inverter',
    version: '1.0',
    platform: 'wasm',
    entrypoint: 'app.wasm',
    determinism: 'bitwise'
  }
  await writeFile(join(dir, 'manifest.json'), JSON.stringify(manifest))
  await writeFile(join(dir, 'app/app.wasm'), await inverter(failsOn))
}

/** Runs the app on one file with Node's own WASI, and so without any code of the product. */
export async function invertAlone(input: string, output: string): Promise<void> {
  const dir = await mkdtemp(`${output}-`)
  await link(input, join(dir, 'data.bin'))
  const wasi = new WASI({ version: 'preview1', preopens: { '/': dir } })
  const module = await WebAssembly.compile(Uint8Array.from(await inverter('none')))
  wasi.start(await WebAssembly.instantiate(module, wasi.getImportObject() as WebAssembly.Imports))
  await rename(join(dir, 'out.bin'), output)
  await rm(dir, { recursive: true })
}
