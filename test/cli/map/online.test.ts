import { expect, it } from 'vitest'
import { prepareMap } from '../../../src/cli/map/prepare.ts'
import { folder } from '../../support/folder.ts'

it.each([
  ['url\nhttps://a.example/1\nftp://b.example/2\n', true],
  ['url\nhttps://a.example/1\nkey\n', false],
  ['url,file\nhttps://a.example/1,key\n', false]
])('only a table of addresses alone switches the network on: %j', async (table, isOnline) => {
  const dir = await folder({ 'table.csv': table, key: 'secret' })
  const words = { all: [], inputs: [], command: ['sh', 'get.sh', '{}'] }
  const prepared = await prepareMap(words, { rows: [`${dir}/table.csv`], output: 'table', retries: 1 }, dir)
  expect(prepared.isOnline).toBe(isOnline)
})
