import { Button, Stack } from '@mantine/core'
import { Download, Wallet } from 'lucide-react'
import type { ReactNode } from 'react'
import type { TransactionView } from '../../../api/routes/transactions.ts'
import type { BalanceView } from '../../../api/routes/wallet.ts'
import { downloadResponse } from '../../connection.ts'
import { type ListedJob, useApiQuery, useMe } from '../../data.ts'
import { Bars, lastDays } from '../../parts/bars.tsx'
import { DataTable, RowLink } from '../../parts/data-table.tsx'
import { PageHead, Panel, StatTile, TitledTable } from '../../parts/shell.tsx'
import { QueryView, Empty } from '../../parts/states.tsx'
import { byc, chips, count, isRunning, moment } from '../../format.ts'
import { CouponsPanel, RedeemButton } from './coupons.tsx'
import type { JobListResponse } from '../jobs/jobs.tsx'

const MAX_TRANSACTIONS = 1000

export function WalletPage() {
  const { user, isAdmin } = useMe()
  const balance = useApiQuery<BalanceView>('/v1/wallet/balance', 5000)
  const jobs = useApiQuery<JobListResponse>('/v1/computing/jobs?brief=true&limit=1000')
  const transactions = useApiQuery<{ data: readonly TransactionView[] }>(
    `/v1/wallet/transactions?limit=${MAX_TRANSACTIONS}`,
    10_000
  )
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
          onClick={() => void downloadResponse('/v1/wallet/transactions/csv?net=true', 'transactions.csv')}
        >
          Save as CSV
        </Button>
      </PageHead>
      <Stack gap="lg">
        <Panel>
          <QueryView of={balance}>
            {({ totalBalance, availableBalance }) => (
              <div className="figures">
                <StatTile name="Balance">{byc(totalBalance)}</StatTile>
                <StatTile name="Held for jobs">{byc((totalBalance - availableBalance).toFixed(9))}</StatTile>
                <StatTile name="Cost this month">{byc(user?.spent[month] ?? 0)}</StatTile>
                <StatTile name="Own machines">{byc(ownWork)}</StatTile>
              </div>
            )}
          </QueryView>
        </Panel>
        <QueryView of={transactions}>
          {({ data }) => {
            const moves = netEntries(data, balance.data?.accountId ?? '', jobs.data?.data ?? [])
            const cost = (day: string): number =>
              moves.reduce((sum, { at, spent }) => sum + (at.startsWith(day) ? spent : 0), 0)
            return (
              <>
                {cost('') > 0 && (
                  <Panel title="Cost by day, in BYC">
                    <Bars label="Cost by day" bars={lastDays(cost)} format={chips} />
                  </Panel>
                )}
                <ByTemplate jobs={jobs.data?.data ?? []} />
                <Panel title="Transactions">
                  <TransactionTable moves={moves} />
                  {data.length === MAX_TRANSACTIONS &&
                    `Only of the newest ${count(MAX_TRANSACTIONS)} transactions; the CSV has all.`}
                </Panel>
              </>
            )
          }}
        </QueryView>
        {isAdmin && <CouponsPanel />}
      </Stack>
    </>
  )
}

interface NetEntry {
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
function netEntries(all: readonly TransactionView[], account: string, jobs: readonly ListedJob[]): readonly NetEntry[] {
  const known = new Map(jobs.map(job => [job.id, job]))
  const moves = new Map<string, NetEntry>()
  for (const { id, createdAt, accountFrom, accountTo, amount, relatedEntity, notes } of all) {
    const isJob = relatedEntity.type === 'job'
    const key = isJob ? relatedEntity.id : id
    const job = known.get(key)
    const later = moves.get(key)
    const sum = (later?.amount ?? 0) + (accountTo === account ? amount : 0) - (accountFrom === account ? amount : 0)
    const isActive = job !== undefined && isRunning(job)
    moves.set(key, {
      id: key,
      at: later?.at ?? createdAt,
      what: isJob ? <RowLink href={`/jobs/${key}`}>{job?.name ?? key}</RowLink> : notes,
      isSetAside: isActive,
      amount: sum,
      spent: isJob && !isActive ? -sum : 0
    })
  }
  return [...moves.values()].filter(({ amount }) => Math.abs(amount) > EPSILON)
}

/** Tolerance for floating-point error. */
const EPSILON = 1e-9

/** Job costs grouped by template, or by app for jobs without one. */
function ByTemplate({ jobs }: { jobs: readonly ListedJob[] }) {
  const kinds = new Map<string, { name: string; jobs: number; cost: number; ownWork: number }>()
  for (const { templateId, run } of jobs) {
    if (run === null) continue
    const name = templateId === '' ? (run.app.split('@', 1)[0] ?? '') : templateId
    const group = kinds.get(name) ?? { name, jobs: 0, cost: 0, ownWork: 0 }
    group.jobs++
    group.cost += Number(run.cost)
    group.ownWork += Number(run.ownWork)
    kinds.set(name, group)
  }
  return (
    <TitledTable
      title="Cost by template or app"
      rows={[...kinds.values()].sort((a, b) => b.cost - a.cost || b.ownWork - a.ownWork)}
      idOf={({ name }) => name}
      columns={[
        { title: 'Template or app', show: ({ name }) => name },
        { title: 'Jobs', isNumber: true, show: ({ jobs: number }) => count(number) },
        { title: 'Own machines', isNumber: true, isExtra: true, show: ({ ownWork }) => byc(ownWork) },
        { title: 'Cost', isNumber: true, show: ({ cost }) => byc(cost) }
      ]}
    />
  )
}

const TransactionTable = ({ moves }: { moves: readonly NetEntry[] }) =>
  moves.length === 0 ? (
    <Empty icon={<Wallet />} title="No transactions yet">
      Jobs on machines of others are paid from here.
    </Empty>
  ) : (
    <DataTable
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
            amount > 0 ? `+${byc(amount)}` : `−${byc(-amount)}${isSetAside ? ' held' : ''}`
        }
      ]}
    />
  )
