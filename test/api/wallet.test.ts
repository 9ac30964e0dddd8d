import { expect, it, onTestFinished, vi } from 'vitest'
import { LedgerAccess } from '../../src/coordinator/access/ledger.ts'
import { localNetwork } from '../support/network.ts'

it('reads one account without scanning all accounts', async () => {
  const { api, close } = await localNetwork(0, '1000')
  onTestFinished(close)
  const listed = vi.spyOn(LedgerAccess.prototype, 'accounts')
  expect(await api.call('GET', '/v1/wallet/balance')).toMatchObject({ totalBalance: 1000, availableBalance: 1000 })
  expect(await api.call('GET', '/v1/wallet/transactions')).toMatchObject({ data: [{ balance: 1000 }] })
  expect(listed).not.toHaveBeenCalled()
})
