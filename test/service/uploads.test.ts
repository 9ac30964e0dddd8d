import { PassThrough, Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { Uploads } from '../../src/service/uploads.ts'
import { folder } from '../support/folder.ts'

it('keeps an upload for a deleted draft out of the next job with that id', async () => {
  const uploads = new Uploads(await folder())
  const [id, { signal }] = ['j-abcdefghijklmnop', new AbortController()]
  const [held, other] = [new PassThrough(), Readable.from([Buffer.from('text')])]
  const late = uploads.write(id, 0, held, signal)
  await uploads.remove(id)
  await uploads.write(id, 0, other, signal)
  held.end('false text')
  await late
  expect(await uploads.size(id)).toBe(4)
})
