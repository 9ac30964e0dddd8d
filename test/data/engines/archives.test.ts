import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { zipArchive } from '../../../src/data/engines/archives.ts'

it('uses little memory per zip entry, as results may have millions', async () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const used: number[] = []
  async function* entries() {
    for (let i = 0; i <= 3000; i++) {
      if (i === 1000 || i === 3000) {
        collect()
        used.push(process.memoryUsage().heapUsed)
      }
      yield { path: String(i), open: async function* () {} }
    }
  }
  for await (const _ of zipArchive(entries(), { compress: false, signal: new AbortController().signal })) continue
  const [early = 0, late = Infinity] = used
  expect((late - early) / 2000).toBeLessThan(700)
})
