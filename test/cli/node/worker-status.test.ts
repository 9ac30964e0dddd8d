import { expect, it } from 'vitest'
import { type WorkerNoticeInput, WorkerNotices } from '../../../src/node/worker-notices.ts'

const TODAY = { earned: '0', accepted: 0, rejected: 0 }
const SEEN: WorkerNoticeInput = {
  status: { state: 'ready', coordinators: [], coordinatorNames: {}, today: TODAY },
  unreached: [{ addresses: ['/ip4/192.0.2.7/tcp/4001'], since: 0, why: 'nothing listens there' }],
  searches: true
}
const CONNECTED = { ...SEEN.status, coordinators: [{ peer: '12D3KooWabcdefgh', admitted: true }] }

it('prints each worker status change once, and earnings periodically', () => {
  const news = new WorkerNotices()
  expect(news.next(SEEN, 0)).toEqual(['reaches no coordinator: /ip4/192.0.2.7/tcp/4001: nothing listens there'])
  expect(news.next(SEEN, 1000)).toEqual([])
  expect(news.next({ ...SEEN, status: CONNECTED }, 2000)).toEqual(['connected to abcdefgh, and takes work from there'])
  const later = (accepted: number, earned: string): WorkerNoticeInput => ({
    ...SEEN,
    status: { ...CONNECTED, today: { ...TODAY, accepted, earned } }
  })
  expect(news.next(later(1, '0.002777778'), 3000)).toEqual(['earned 0.0028 BYC for 1 result; today 0.0028 BYC'])
  expect(news.next(later(5, '0.01'), 4000)).toEqual([])
  expect(news.next(later(9, '0.02'), 700_000)[0]).toMatch(/^earned 0\.017 BYC for 8 results in the last 11 min/)
  const reason = { code: 'OWNER_PAUSED', text: 'paused by its owner' } as const
  expect(news.next({ ...SEEN, status: { ...CONNECTED, state: 'suspended', reason } }, 800_000)).toEqual([
    'takes no work: paused by its owner'
  ])
})
