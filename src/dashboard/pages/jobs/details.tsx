import { Anchor, Stack } from '@mantine/core'
import type { JobCosts } from '../../../coordinator/reports/costs.ts'
import type { Explanation } from '../../../coordinator/reports/explain.ts'
import { downloadResponse } from '../../connection.ts'
import { type ListedJob, useApiQuery } from '../../data.ts'
import { shortVersion } from '../../parts/asset-fields.tsx'
import { MACHINE_COLUMN } from '../../parts/machine-grid.tsx'
import { Facts, Section, TitledTable } from '../../parts/shell.tsx'
import { LogBox, QueryView, sentence } from '../../parts/states.tsx'
import { byc, bytes, count, countOf, duration, hasEnded, moment, short, shortId } from '../../format.ts'
import { historyText } from '../../../model/job-history.ts'
import type { JobView } from '../../../model/job-view.ts'

/** A job's definition, verification, and time and cost breakdown. */
export function JobDetails({ job }: { job: ListedJob }) {
  const { run } = job
  const saveReceipt = (): void =>
    void downloadResponse(`/v1/computing/jobs/${job.id}/receipt`, `receipt-${shortId(job.id)}.json`)
  return (
    <Stack gap="xl">
      <Facts
        facts={{
          Id: <code>{job.id}</code>,
          App: run?.app ?? job.appId,
          Created: moment(job.createdAt ?? 0),
          Partitioner: run?.partitioner ?? job.templateInfo.partitioner,
          Assembler: run?.assembler ?? job.templateInfo.assembler,
          ...Object.fromEntries(
            Object.entries(run?.assets ?? {}).map(([slot, asset]) => [
              `Asset for ${slot}`,
              `${asset.label} ${shortVersion(asset.version)}, ${bytes(asset.bytes)}`
            ])
          ),
          Confidence: run === null ? undefined : confidenceText(run.verification),
          Ran: run === null ? undefined : `${countOf(run.executions, 'time')}, ${countOf(run.disputes, 'dispute')}`,
          'Kept until': run?.removedAt === undefined ? undefined : moment(run.removedAt),
          Destination: job.dataDestination?.dataSourceDescriptor,
          Data: run?.direct === undefined ? undefined : 'stays in its buckets',
          Receipt:
            run?.receipt === undefined ? undefined : (
              <Anchor component="button" type="button" fz="inherit" ta="left" onClick={saveReceipt}>
                Download signed receipt
              </Anchor>
            )
        }}
      />
      <Section title="Parameters">
        <LogBox label="Parameters">{paramsOf(job)}</LogBox>
      </Section>
      {run?.history !== undefined && (
        <Section title="History">
          <LogBox label="History">
            {run.history.map(entry => `${moment(entry.at)}  ${historyText(entry)}`).join('\n')}
          </LogBox>
        </Section>
      )}
      {run !== null && <Explained job={job} />}
    </Stack>
  )
}

/** One line per explicitly set parameter. */
function paramsOf({ params }: ListedJob): string {
  const lines = Object.entries(params).flatMap(([of, values]) =>
    typeof values === 'object'
      ? Object.entries(values).map(([key, value]) => `${of}.${key} = ${JSON.stringify(value)}`)
      : []
  )
  return lines.length === 0 ? 'All defaults.' : lines.join('\n')
}

const sum = (counts: Readonly<Record<string, number>>): number =>
  Object.values(counts).reduce((total, value) => total + value, 0)

function Explained({ job }: { job: ListedJob }) {
  const explained = useApiQuery<Explanation & { readonly costs: JobCosts }>(
    `/v1/computing/jobs/${job.id}/explain`,
    hasEnded(job) ? undefined : 3000
  )
  return (
    <QueryView of={explained}>
      {({ awarded, refused, costs }) => (
        <>
          <TitledTable
            frame={Section}
            title="Work by machine"
            label="Machines"
            rows={costs.workers}
            idOf={({ worker }) => worker}
            columns={[
              MACHINE_COLUMN,
              { title: 'Runs', isNumber: true, show: ({ executions }) => count(executions) },
              { title: 'Run time', isNumber: true, show: ({ runMs }) => duration(runMs) },
              { title: 'Lost', isNumber: true, isExtra: true, show: ({ lost }) => count(sum(lost)) },
              { title: 'Value', isNumber: true, show: ({ paid }) => byc(paid) }
            ]}
          />

          <TitledTable
            frame={Section}
            title="Assigned machines"
            rows={awarded}
            idOf={({ worker }) => worker}
            columns={[
              MACHINE_COLUMN,
              { title: 'Time per chunk', isNumber: true, show: ({ expectedMs }) => duration(expectedMs) },
              { title: 'Price per chunk', isNumber: true, show: ({ price }) => byc(price) }
            ]}
          />

          {job.run?.isPaused !== true && (
            <TitledTable
              frame={Section}
              title="Excluded machines"
              rows={refused.filter(({ reasons }) => reasons.length > 0)}
              idOf={({ worker }) => worker}
              columns={[
                { ...MACHINE_COLUMN, width: '35%' },
                { title: 'Reason', show: ({ reasons }) => reasons.map(({ text }) => sentence(text)).join(' ') }
              ]}
            />
          )}
        </>
      )}
    </QueryView>
  )
}

function confidenceText({ confidence, isSampled, achieved, plausibleOnly }: JobView['verification']): string {
  if (plausibleOnly === true) return 'none: results are only plausible'
  const asked = isSampled === true ? `${confidence} %` : 'no sampling'
  return `${asked}${achieved === undefined ? '' : `, ${short(achieved)} % in the long run`}`
}
