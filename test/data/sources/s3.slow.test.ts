import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { startService } from './service.ts'

const LONG = 'a'.repeat(60_000)

it('does not retain a listing page through a file name', async () => {
  let pages = 0
  const { connections, endpoint } = await startService((_, response) => {
    const next = ++pages < 40 ? '<NextContinuationToken>more</NextContinuationToken>' : ''
    const file = `<Contents><Key><![CDATA[the file of page ${pages}]]></Key></Contents>`
    response.end(`<ListBucketResult>${file}${`<!--${LONG}-->`.repeat(50)}${next}</ListBucketResult>`)
  })
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  setFlagsFromString('--expose-gc')
  const used = (): number => {
    runInNewContext('gc()')
    return process.memoryUsage().heapUsed
  }
  const before = used()
  const files = await store.list(new AbortController().signal)
  expect(used() - before).toBeLessThan(50 * 2 ** 20)
  expect(files).toHaveLength(40)
})
