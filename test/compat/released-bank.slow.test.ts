import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { createLogger, startCoordinator } from '../../src/index.ts'
import { formatByc } from '../../src/model/bytechip.ts'
import { Api } from '../support/nodes.ts'
import { unpackFixture } from '../upgrade/fixture.ts'

it('knows what 7e27023 redeemed and netted, and books none of its documents twice', async () => {
  const { dir } = await unpackFixture('7e27023')
  const read = async (file: string): Promise<string> => (await readFile(join(dir, file), 'utf8')).trim()
  const start = async (name: string): Promise<Api> => {
    onTestFinished((await startCoordinator({ dataDir: join(dir, name), log: createLogger('silent') })).close)
    return await Api.of(join(dir, name))
  }
  const [payer, bank] = [await start('coordinator'), await start('bank')]
  const [statement] = JSON.parse(await read('redemption.json'))
  const document = await read('netting.json')
  const agreement = JSON.parse(document) as { body: string }
  const { amount, claims } = JSON.parse(agreement.body) as { amount: string; claims: { payee: string }[] }
  const netted = formatByc(BigInt(amount))

  const before = await payer.call('GET', '/v1/wallet/peers')
  expect(before.nettings).toMatchObject([{ seq: 1, netted, last: agreement }])
  expect(before.workers).toContainEqual(expect.objectContaining({ worker: claims[0]?.payee, netted }))
  const redeemed = formatByc(BigInt(String(statement.redemption.redeemed)))
  expect(before.workers).toContainEqual(expect.objectContaining({ worker: statement.redemption.payee, redeemed }))

  expect((await bank.request('POST', '/v1/wallet/redeem', statement.receipt)).body.error.code).toBe('NS_E_RECEIPT')
  const proposal = { document: await read('proposal.json'), accepted: true }
  expect((await bank.call('POST', '/v1/wallet/net/answer', proposal)).document).toEqual(agreement)
  await payer.call('POST', '/v1/wallet/redeemed', statement)
  await payer.call('POST', '/v1/wallet/net/finish', { document })
  const { entries } = (await payer.call('GET', '/v1/wallet/entries?limit=10000')) as { entries: { key: string }[] }
  expect(entries.filter(({ key }) => /^(net|redeemed):/.test(key))).toHaveLength(2)
})
