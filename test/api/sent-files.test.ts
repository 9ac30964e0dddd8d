import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { ApiClient } from '../../src/api/client/api-client.ts'
import { sentFiles } from '../../src/api/client/sent-files.ts'
import { openSource } from '../../src/sources/input-files.ts'
import { folder } from '../support/folder.ts'

it('machines of others get no hidden file by a link that came with the folder', async () => {
  const dir = join(await folder({ '.a/b/data/a.txt': 'a', '.a/b/.env': 'KEY=1', '.a/b/.keys/id': 'key' }), '.a/b')
  await symlink('../.env', join(dir, 'data/b.txt'))
  await symlink('.keys', join(dir, 'more'))
  await symlink('a.txt', join(dir, 'data/c.txt'))
  const { files } = await openSource(dir)
  const { sent } = await sentFiles({ isElsewhere: true } as ApiClient, files, { trust: 'open', withHidden: false })
  expect(sent.map(({ path }) => path)).toEqual(['data/a.txt', 'data/c.txt'])
})
