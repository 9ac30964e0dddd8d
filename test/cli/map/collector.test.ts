import { expect, it, vi } from 'vitest'
import type { ApiClient } from '../../../src/api/client/api-client.ts'
import { Collector } from '../../../src/cli/map/collector.ts'
import { OutputFiles } from '../../../src/cli/map/output-files.ts'
import { Printer } from '../../../src/cli/map/printing.ts'
import { CommandRecord, PlacedFiles } from '../../../src/cli/map/record.ts'
import { folder } from '../../support/folder.ts'

it('a machine that writes endless notes loses its result, and fills no memory', async () => {
  const dir = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  const args = { seq: 1, values: [] }
  const command = { seq: 1, words: ['true'], files: [] }
  const collector = new Collector(
    new Map([['key', { command, args }]]),
    {
      record: await CommandRecord.open(dir, 'test'),
      outputs: new OutputFiles(dir, await PlacedFiles.open(dir), { mayReplace: false }),
      printer: new Printer([1], { tag: false, isQuiet: true, isLive: false, beforeWrite: () => undefined })
    },
    { onEnded: () => undefined, namedBy: () => [] }
  )
  const notes = ['out', 'err', 'ends'].map(name => ({ path: `0/.nightshift/${name}`, size: 9, sha256: name }))
  let sent = 0
  const download = async function* (): AsyncGenerator<Uint8Array> {
    for (; sent < 64; sent++) yield new Uint8Array(1024 ** 2)
  }
  const job = { job: 'j-1', token: 'token', chunks: [['key']] }
  const taken = collector.take(
    { download } as unknown as ApiClient,
    job,
    { chunk: 0, files: notes },
    new AbortController().signal
  )
  await expect(taken).rejects.toMatchObject({ code: 'NS_E_APP_FAILED' })
  expect(sent).toBeLessThan(32)
  vi.unstubAllEnvs()
})
