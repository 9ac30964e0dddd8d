import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { JobOptions } from '../../sdk/jobs/options.ts'

const MANIFEST = {
  name: 'chaos-sample',
  version: '1.0',
  type: 'app',
  description:
    'Follows a number through many rounds of SHA-256: its results are easy to check and impossible to guess.',
  entrypoint: 'main.py',
  platform: 'python-wasm'
}

const SCRIPT = `import hashlib
import json
import os

with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), "rb") as chunk:
    digest = chunk.read()
for _ in range(json.loads(os.environ["APP_PARAMS"])["rounds"]):
    digest = hashlib.sha256(digest).digest()
with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "digest.txt"), "w") as result:
    result.write(digest.hex() + "\\n")
`

const ROUNDS = 100_000

/** Writes an app and its input below `dir`. Returns the options to run it with. */
export async function writeSampleJob(dir: string, chunks: number): Promise<JobOptions> {
  const app = join(dir, 'chaos-sample')
  const input = join(dir, 'numbers.txt')
  await mkdir(join(app, 'app'), { recursive: true })
  await writeFile(join(app, 'manifest.json'), JSON.stringify(MANIFEST))
  await writeFile(join(app, 'app', 'main.py'), SCRIPT)
  await writeFile(input, Array.from({ length: chunks }, (_, i) => `${i + 1}\n`).join(''))
  return {
    app,
    input,
    partitioner: 'lines',
    assembler: 'concat',
    param: ['partitioner.count=1', `app.rounds=${ROUNDS}`, 'assembler.output=digests.txt']
  }
}
