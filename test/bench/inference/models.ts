import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { totalSize } from '../../../src/model/files.ts'
import { ModelCache } from '../../../src/runtime/images/recipes/model-cache.ts'
import { cacheDirectory } from '../../../src/util/paths.ts'

/** Has Ray and the app's packages. An unprivileged user must be able to run it. */
export const PYTHON = process.env['NIGHTSHIFT_BENCH_RAY_PYTHON'] ?? '/usr/bin/python3'
export const PACKAGES = ['numpy', 'onnxruntime', 'safetensors', 'tokenizers']

export interface Model {
  readonly name: string
  readonly files: string[]
}

export const SMALL: Model = { name: 'Xenova/all-MiniLM-L6-v2', files: ['tokenizer.json', 'onnx/model.onnx'] }
export const LARGE: Model = { name: 'google/flan-t5-base', files: ['model.safetensors', 'tokenizer.json'] }

/** Copies a model into a new directory that belongs to the owner of `home`, and returns its size. */
export async function placeModel(model: Model, target: string, home: string): Promise<number> {
  const control = { signal: new AbortController().signal, report: () => undefined }
  const { files } = await new ModelCache(join(cacheDirectory(), 'images'), control).fromHub(model)
  for (const { path, hostPath } of files) execFileSync('install', ['-D', '--mode=644', hostPath, join(target, path)])
  execFileSync('chown', ['-R', `--reference=${home}`, target])
  return totalSize(files)
}

export function printRow(name: string, figures: string, value: number, goal: number): void {
  console.log(`${name}\n    ${figures}: ${value.toFixed(3)} (goal ${goal}${value > goal ? ', missed' : ''})`)
}
