import { Select, Text, Title } from '@mantine/core'
import { MAX_WEIGHT } from '../../../model/owner-rules.ts'
import type { CoordinatorAccount, WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { byc, countOf } from '../../format.ts'
import { State } from '../../parts/job-state.tsx'
import { Panel } from '../../parts/shell.tsx'
import { Empty, MutedText, QueryView, sentence } from '../../parts/states.tsx'
import { saveWeight } from './settings.ts'
import { donated, labName } from './wording.ts'

const WEIGHTS = [1, 2, 3, 5, 10, 20, MAX_WEIGHT]

/** The coordinators that this machine serves or has served. */
export function LabsPanel({ status }: { status: WorkerStatus }) {
  const accounts = useApiQuery<{ coordinators: readonly CoordinatorAccount[] }>('/v1/wallet/coordinators', 5000)
  return (
    <Panel title="Who you compute for">
      <QueryView of={accounts}>{({ coordinators }) => <Labs status={status} accounts={coordinators} />}</QueryView>
    </Panel>
  )
}

function Labs({ status, accounts }: { status: WorkerStatus; accounts: readonly CoordinatorAccount[] }) {
  const served = status.lentTo ?? status.coordinators.filter(({ admitted }) => admitted).map(({ peer }) => peer)
  const peers = [...new Set([...served.toSorted(), ...accounts.map(({ coordinator }) => coordinator)])]
  if (peers.length === 0)
    return (
      <Empty title="Nobody yet">
        Accept an invitation with <code>nightshift lend INVITATION</code>.
      </Empty>
    )
  const weightOf = (peer: string): number => status.rules?.weights[peer] ?? 1
  const total = served.reduce((sum, peer) => sum + weightOf(peer), 0)
  const isWeighted = status.rules !== undefined && served.length > 1
  return (
    <>
      <ul className="labs">
        {peers.map(peer => (
          <li key={peer}>
            <Lab status={status} peer={peer} account={accounts.find(({ coordinator }) => coordinator === peer)} />
            {isWeighted && served.includes(peer) && (
              <Weight peer={peer} name={labName(status, peer)} weight={weightOf(peer)} total={total} />
            )}
          </li>
        ))}
      </ul>
      {isWeighted && (
        <MutedText mt="sm">
          While several labs have work, your machine's time is divided by weight. What one leaves unused goes to the
          others.
        </MutedText>
      )}
    </>
  )
}

function Lab({ status, peer, account }: { status: WorkerStatus; peer: string; account?: CoordinatorAccount }) {
  const { admitted = false, connected = false, accepted = 0, runMs = 0, earned = '0', exposure = '0' } = account ?? {}
  const why = account?.rejection ?? account?.unfair
  const description = status.coordinatorDescriptions?.[peer]
  return (
    <div>
      <div className="lab-name">
        <Title order={3} size="h5">
          {labName(status, peer)}
        </Title>
        {why === undefined ? (
          <State tone={admitted ? 'good' : 'quiet'}>
            {admitted ? 'Connected' : connected ? 'Connecting' : 'Offline'}
          </State>
        ) : (
          <State tone="waiting">No new work</State>
        )}
      </div>
      {description !== undefined && <Text size="sm">{description}</Text>}
      {why !== undefined && <MutedText>{sentence(why.text)}</MutedText>}
      <MutedText className="numbers" mt={4}>
        {donated(runMs)} · {countOf(accepted, 'result')} · {byc(earned)}
      </MutedText>
      <details className="more">
        <summary>Details</summary>
        Its id is <code>{peer}</code>. Not paid yet: {byc(exposure)}.
      </details>
    </div>
  )
}

function Weight({ peer, name, weight, total }: { peer: string; name: string; weight: number; total: number }) {
  const choices = [...new Set([...WEIGHTS, weight])].sort((a, b) => a - b)
  return (
    <div className="lab-weight">
      <Select
        aria-label={`Weight of ${name}`}
        data={choices.map(value => ({ value: String(value), label: `Weight ${value}` }))}
        value={String(weight)}
        allowDeselect={false}
        onChange={value => void saveWeight(peer, Number(value))}
      />
      <MutedText className="numbers">{Math.round((100 * weight) / total)} % of the time</MutedText>
    </div>
  )
}
