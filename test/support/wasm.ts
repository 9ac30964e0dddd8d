import wabtInit from 'wabt'
import type { Api } from './nodes.ts'

/** A WASI command that does nothing. */
export const NOOP = '(module (memory (export "memory") 1) (func (export "_start")))'

/** Compiles WebAssembly text. */
export async function compileWat(text: string): Promise<Uint8Array> {
  const wabt = await wabtInit()
  const module = wabt.parseWat('app.wat', text)
  try {
    return module.toBinary({}).buffer
  } finally {
    module.destroy()
  }
}

/** Pushes a `wasm` app of one module and returns the name jobs use it by. */
export async function pushWasm(api: Api, name: string, module: Uint8Array): Promise<string> {
  const ref = await api.upload(module)
  const manifest = {
    name,
    version: '1.0',
    type: 'app',
    description: '',
    entrypoint: 'app.wasm',
    platform: 'wasm',
    platform_config: {},
    device_requirements: {},
    determinism: 'bitwise'
  }
  const { hash } = (await api.call('POST', '/v1/dev/blocks', {
    manifest,
    files: [{ path: 'app.wasm', ...ref }],
    register: false
  })) as { hash: string }
  return `sha256:${hash}`
}

/** Submits a no-op job with one replica per chunk, and returns its id. */
export async function submitNoops(api: Api, chunks: number): Promise<string> {
  const { id } = (await api.submit({
    name: 'noop',
    app: await pushWasm(api, 'noop', await compileWat(NOOP)),
    partitioner: 'replicate',
    params: { partitioner: { n: chunks }, app: {}, assembler: {} },
    config: { replicas: 1, budget: '10' }
  })) as { id: string }
  return id
}
