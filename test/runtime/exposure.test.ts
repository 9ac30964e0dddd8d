import { expect, it } from 'vitest'
import { exposureToContainers } from '../../src/runtime/containers/exposure.ts'
import { folder } from '../support/folder.ts'

it('containers are safe for strangers where their memory counts, and they cannot take all watches of the node', async () => {
  const dir = await folder({ few: '1000000\n', many: '100000000000\n' })
  expect(exposureToContainers(true, 1000, `${dir}/few`)?.remedy).toContain('fs.epoll.max_user_watches')
  expect(exposureToContainers(true, 0, `${dir}/few`)).toBeUndefined()
  expect(exposureToContainers(true, 1000, `${dir}/many`)).toBeUndefined()
  expect(exposureToContainers(true, 1000, `${dir}/no-linux`)).toBeUndefined()
  expect(exposureToContainers(false, 0, `${dir}/many`)?.text).toContain('memory')
})
