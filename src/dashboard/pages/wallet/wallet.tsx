import { Button, Stack } from '@mantine/core'
import { Download, Wallet } from 'lucide-react'
import type { ReactNode } from 'react'
import { Link } from 'wouter'
import type { TransactionView } from '../../../server/api/routes/transactions.ts'
import type { BalanceView } from '../../../server/api/routes/wallet.ts'
import { saveAnswer } from '../../connection.ts'
import { type ListedJob, useAnswer, useMe } from '../../data.ts'
import { Bars, lastDays } from '../../parts/bars.tsx'
import { Rows } from '../../parts/rows.tsx'
import { Figure, PageHead, Panel } from '../../parts/shell.tsx'
import { Answer, Empty } from '../../parts/states.tsx'
import { byc, chips, count, isRunning, moment } from '../../words.ts'
import { CouponsPanel, RedeemButton } from './coupons.tsx'
import type { JobListAnswer } from '../jobs/jobs.tsx'

const MOST = 1000
const DAYS = 14

export function WalletPage() {
  const { user, isAdmin } = useMe()
  const balance = useAnswer<BalanceView>('/v1/wallet/balance', 5000)
  const jobs = useAnswer<JobListAnswer>('/v1/computing/jobs?brief=true&limit=1000')
  const transactions = useAnswer<{ data: readonly TransactionView[] }>(`/v1/wallet/transactions?limit=${MOST}`, 10_000)
  const month = new Date().toISOString().slice(0, 7)
  const ownWork = (jobs.data?.data ?? []).reduce((sum, { run }) => sum + Number(run?.ownWork ?? 0), 0)
  return (
    <>
      <PageHead
        title="Wallet"
        about="Work of your own machines costs nothing"
        commands={{
          'Your balance': 'nightshift wallet balance',
          Transactions: 'nightshift wallet transactions',
          ...(isAdmin
            ? { 'Top up': 'nightshift wallet topup 100', 'A coupon': 'nightshift wallet coupon new 100' }
            : {})
        }}
      >
        <RedeemButton />
        <Button
          variant="default"
          className="short-on-phones"
          leftSection={<Download size={16} />}
          onClick={() => void saveAnswer('/v1/wallet/transactions/csv?net=true', 'transactions.csv')}
        >
          Save as CSV
        </Button>
      </PageHead>
      <Stack gap="lg">
        <Panel>
          <Answer of={balance}>
            {({ totalBalance, availableBalance }) => (
              <div className="figures">
                <Figure name="Balance">{byc(totalBalance)}</Figure>
                <Figure name="Held for jobs">{byc(totalBalance - availableBalance)}</Figure>
                <Figure name="Cost this month">{byc(user?.spent[month] ?? 0)}</Figure>
                <Figure name="Own machines">{byc(ownWork)}</Figure>
              </div>
            )}
          </Answer>
        </Panel>
        <Answer of={transactions}>
          {({ data }) => {
            const moves = movesOf(data, balance.data?.accountId ?? '', jobs.data?.data ?? [])
            const cost = (day: string): number =>
              moves.reduce((sum, { at, spent }) => sum + (at.startsWith(day) ? spent : 0), 0)
            return (
              <>
                {cost('') > 0 && (
                  <Panel title="Cost by day, in BYC">
                    <Bars label="Cost by day" bars={lastDays(DAYS, cost, chips)} />
                  </Panel>
                )}
                <ByTemplate jobs={jobs.data?.data ?? []} />
                <Panel title="Transactions">
                  <Moves moves={moves} />
                  {data.length === MOST && `Only of the newest ${count(MOST)} transactions; the CSV has all.`}
                </Panel>
              </>
            )
          }}
        </Answer>
        {isAdmin && <CouponsPanel />}
      </Stack>
    </>
  )
}

interface Move {
  readonly id: string
  readonly at: string
  readonly what: ReactNode
  readonly isSetAside: boolean
  /** change in the account's balance */
  readonly amount: number
  /** the part that is spent, not merely held for a running job */
  readonly spent: number
}

/** Nets each job's payment and refund into one entry. Newest first, like `all`. */
function movesOf(all: readonly TransactionView[], account: string, jobs: readonly ListedJob[]): readonly Move[] {
  const known = new Map(jobs.map(job => [job.id, job]))
  const moves = new Map<string, Move>()
  for (const { id, createdAt, accountFrom, accountTo, amount, relatedEntity, notes } of all) {
    const isJob = relatedEntity.type === 'job'
    const key = isJob ? relatedEntity.id : id
    const job = known.get(key)
    const later = moves.get(key)
    const sum = (later?.amount ?? 0) + (accountTo === account ? amount : 0) - (accountFrom === account ? amount : 0)
    const goesOn = job !== undefined && isRunning(job)
    moves.set(key, {
      id: key,
      at: later?.at ?? createdAt,
      what: isJob ? (
        <Link href={`/jobs/${key}`} className="row-name">
          {job?.name ?? key}
        </Link>
      ) : (
        notes
      ),
      isSetAside: goesOn,
      amount: sum,
      spent: isJob && !goesOn ? -sum : 0
    })
  }
  return [...moves.values()].filter(({ amount }) => Math.abs(amount) > LEAST)
}

/** Tolerance for floating-point error. */
const LEAST = 1e-9

interface Kind {
  readonly name: string
  readonly jobs: number
  readonly cost: number
  readonly ownWork: number
}

/** Job costs grouped by template, or by app for jobs without one. */
function ByTemplate({ jobs }: { jobs: readonly ListedJob[] }) {
  const kinds = new Map<string, Kind>()
  for (const { templateId, run } of jobs) {
    if (run === null) continue
    const name = templateId === '' ? (run.app.split('@', 1)[0] ?? '') : templateId
    const before = kinds.get(name) ?? { name, jobs: 0, cost: 0, ownWork: 0 }
    kinds.set(name, {
      name,
      jobs: before.jobs + 1,
      cost: before.cost + Number(run.cost),
      ownWork: before.ownWork + Number(run.ownWork)
    })
  }
  if (kinds.size === 0) return null
  return (
    <Panel title="Cost by template or app">
      <Rows
        label="Cost by template or app"
        rows={[...kinds.values()].sort((a, b) => b.cost - a.cost || b.ownWork - a.ownWork)}
        idOf={({ name }) => name}
        columns={[
          { title: 'Template or app', show: ({ name }) => name },
          { title: 'Jobs', isNumber: true, show: ({ jobs: number }) => count(number) },
          { title: 'Own machines', isNumber: true, isExtra: true, show: ({ ownWork }) => byc(ownWork) },
          { title: 'Cost', isNumber: true, show: ({ cost }) => byc(cost) }
        ]}
      />
    </Panel>
  )
}

const Moves = ({ moves }: { moves: readonly Move[] }) =>
  moves.length === 0 ? (
    <Empty icon={<Wallet />} title="No transactions yet">
      Jobs on machines of others are paid from here.
    </Empty>
  ) : (
    <Rows
      label="Transactions"
      rows={moves}
      height={480}
      idOf={({ id }) => id}
      columns={[
        { title: 'Time', show: ({ at }) => <span className="moment">{moment(at)}</span> },
        { title: 'Description', show: ({ what }) => what, width: '100%' },
        {
          title: 'Amount',
          isNumber: true,
          show: ({ amount, isSetAside }) =>
            amount > 0 ? `+${byc(amount)}` : `${byc(-amount)}${isSetAside ? ' held' : ''}`
        }
      ]}
    />
  )
