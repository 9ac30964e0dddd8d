import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'

async function nightshift(...words: string[]): Promise<unknown> {
  let stdout = ''
  captureStream('stdout', text => (stdout += text))
  captureStream('stderr', () => {})
  await runCommand(['node', 'nightshift', ...words, '--output', 'json'])
  return JSON.parse(stdout)
}

it('tests the container app that "app new" writes', async () => {
  const dir = await folder({ 'input.txt': 'one two\nthree\n' })
  const [app, out] = [join(dir, 'hello'), join(dir, 'out')]
  await nightshift('app', 'new', app, '--platform', 'docker')
  const report = await nightshift('app', 'test', app, '--input', join(dir, 'input.txt'), '--out', out)
  expect(report).toMatchObject({ ok: true })
  expect(JSON.parse(await readFile(join(out, 'words.json'), 'utf8'))).toMatchObject({ lines: 2, words: 3 })
})

it.each([
  { noun: 'app', type: 'app', output: 'TASK_RESULTS_DIR' },
  { noun: 'engine', type: 'partitioner', output: 'CHUNKS_DIR' },
  { noun: 'engine', type: 'assembler', output: 'OUTPUT_DIR' }
])('runs a container $type in python-wasm with --allow-wasm', async ({ noun, type, output }) => {
  const manifest = { name: 'mine', version: '1.0', type, platform: 'docker', entrypoint: 'main.py' }
  const dir = await folder({
    'mine/manifest.json': { ...manifest, platform_config: { container: 'python:3.15-slim' } },
    'mine/app/main.py': `import os, sys\nopen(os.environ["${output}"] + "/data_0.bin", "w").write(sys.platform)\n`,
    'input.txt': 'x'
  })
  const options = ['--allow-wasm', '--input', join(dir, 'input.txt'), '--out', join(dir, 'out')]
  expect(await nightshift(noun, 'test', join(dir, 'mine'), ...options)).toMatchObject({ ok: true })
  expect(await readFile(join(dir, 'out/data_0.bin'), 'utf8')).toBe('emscripten')
})
