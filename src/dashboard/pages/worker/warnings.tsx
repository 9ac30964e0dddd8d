import type { ReactNode } from 'react'
import { TRUST_NOTICE } from '../../../model/bundle.ts'
import { describeRestriction, type Restriction } from '../../../model/restriction.ts'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { countOf, moment, type Tone } from '../../format.ts'
import { Command } from '../../parts/command.tsx'
import { Notice, sentence } from '../../parts/states.tsx'
import { labName } from './wording.ts'

/** What the owner should know, in plain words. The node's own text is under "Details". */
export function WorkerWarnings({ status }: { status: WorkerStatus }) {
  const { coordinators, containersRefused, containersUnenforced, gpusRefused, today } = status
  return (
    <>
      {status.upgrades?.map(({ coordinator, version, lines }) => (
        <Notice
          key={coordinator}
          tone="waiting"
          title={`${labName(status, coordinator)} has the later release ${version}`}
        >
          {lines.length === 0 ? 'Ask the lab for its download.' : `${TRUST_NOTICE} To upgrade, paste:`}
          {lines.length > 0 && <Command text={lines.join('\n')} />}
        </Notice>
      ))}
      {coordinators.flatMap(({ peer, restrictions = [] }) =>
        restrictions.map((restriction, i) => (
          <Restricted key={`${peer} ${i}`} lab={labName(status, peer)} restriction={restriction} />
        ))
      )}
      {coordinators.map(
        ({ peer, lastRejection: last }) =>
          last !== undefined && (
            <Warning
              key={peer}
              tone="waiting"
              title={`${labName(status, peer)} did not accept a result (${moment(last.at)})`}
              details={`${sentence(last.reason.text)} ${countOf(today.rejected, 'result')} rejected today.`}
            >
              That result is not paid. If this keeps happening, tell the lab: its app may compute differently on your
              machine, or the machine may have a fault.
            </Warning>
          )
      )}
      {containersRefused !== undefined && (
        <Warning
          tone="quiet"
          title="Apps in containers do not run here"
          details={`${sentence(containersRefused.text)} To allow them, ${containersRefused.remedy}.`}
        >
          This machine skips other people's jobs that need one.
        </Warning>
      )}
      {containersUnenforced !== undefined && (
        <Warning tone="quiet" title="An app can briefly exceed your limits" details={sentence(containersUnenforced)}>
          This machine cannot hold containers strictly to their limits, so a faulty or malicious app could slow or
          freeze it.
        </Warning>
      )}
      {gpusRefused !== undefined && (
        <Warning
          tone="quiet"
          title="Your graphics card is not lent"
          details={`${sentence(gpusRefused.text)} To lend it, ${gpusRefused.remedy}.`}
        >
          This machine skips other people's jobs that need one.
        </Warning>
      )}
    </>
  )
}

function Restricted({ lab, restriction }: { lab: string; restriction: Restriction }) {
  const { reason, scope, until } = restriction
  const isBanned = reason.code === 'BANNED'
  const end = until === undefined ? '' : `, until ${moment(until)}`
  return (
    <Warning
      tone={isBanned ? 'bad' : 'waiting'}
      title={`${lab} has ${isBanned ? 'banned' : 'excluded'} this machine from ${scope}${end}`}
      details={sentence(describeRestriction(restriction))}
    >
      {isBanned ? (
        <>
          The lab found wrong results. If you think that this is a mistake, its operator can lift the ban with{' '}
          <code>nightshift node pardon</code>.
        </>
      ) : (
        'This is not a penalty, and your earnings are kept.'
      )}
    </Warning>
  )
}

interface WarningProps {
  readonly tone: Tone
  readonly title: string
  readonly details: string
  readonly children: ReactNode
}

const Warning = ({ tone, title, details, children }: WarningProps) => (
  <Notice tone={tone} title={title}>
    {children}
    <details className="more">
      <summary>Details</summary>
      {details}
    </details>
  </Notice>
)
