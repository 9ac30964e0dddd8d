import { Anchor, Stack } from '@mantine/core'
import type { JobCosts } from '../../../coordinator/reports/costs.ts'
import type { Explanation } from '../../../coordinator/reports/explain.ts'
import { saveAnswer } from '../../connection.ts'
import { type ListedJob, useAnswer } from '../../data.ts'
import { MACHINE_COLUMN } from '../../parts/houses.tsx'
import { Rows } from '../../parts/rows.tsx'
import { Facts, Section } from '../../parts/shell.tsx'
import { Answer, sentence } from '../../parts/states.tsx'
import { byc, count, countOf, duration, hasEnded, moment, short, shortId } from '../../words.ts'

/** What the job was made of, how it was checked, and where its time and money went. */
export function JobDetails({ job }: { job: ListedJob }) {
  const { run } = job
  const destination = job.dataDestination
  return (
    <Stack gap="xl">
      <Facts
        facts={{
          Id: <code>{job.id}</code>,
          App: run?.app ?? job.appId,
          Made: moment(job.createdAt ?? 0),
          ...(run === null
            ? {}
            : {
                'Cut with': run.partitioner,
                'Joined with': run.assembler,
                'Sure to':
                  `${run.verification.confidence} %` +
                  (run.verification.achieved === undefined ? '' : `, reached ${short(run.verification.achieved)} %`),
                Ran: `${countOf(run.executions, 'time')}, ${countOf(run.disputes, 'dispute')}`
              }),
          ...(run?.removedAt === undefined ? {} : { 'Kept until': moment(run.removedAt) }),
          ...(destination === null ? {} : { 'Sent to': destination.dataSourceDescriptor }),
          ...(run?.receipt === undefined
            ? {}
            : {
                Receipt: (
                  <Anchor
                    component="button"
                    type="button"
                    fz="inherit"
                    ta="left"
                    onClick={() =>
                      void saveAnswer(`/v1/computing/jobs/${job.id}/receipt`, `receipt-${shortId(job.id)}.json`)
                    }
                  >
                    Save the signed record
                  </Anchor>
                )
              })
        }}
      />
      <Section title="Parameters">
        <pre className="log" tabIndex={0} aria-label="Parameters">
          {paramsOf(job)}
        </pre>
      </Section>
      {run !== null && <Explained job={job} />}
    </Stack>
  )
}

/** What was set, a line for each parameter. */
function paramsOf({ params }: ListedJob): string {
  const lines = Object.entries(params).flatMap(([of, values]) =>
    typeof values === 'object'
      ? Object.entries(values).map(([key, value]) => `${of}.${key} = ${JSON.stringify(value)}`)
      : []
  )
  return lines.length === 0 ? 'All as they are by default.' : lines.join('\n')
}

const sum = (counts: Readonly<Record<string, number>>): number =>
  Object.values(counts).reduce((total, value) => total + value, 0)

function Explained({ job }: { job: ListedJob }) {
  const explained = useAnswer<Explanation & { readonly costs: JobCosts }>(
    `/v1/computing/jobs/${job.id}/explain`,
    hasEnded(job) ? undefined : 3000
  )
  return (
    <Answer of={explained}>
      {({ awarded, refused, costs }) => (
        <>
          {costs.workers.length > 0 && (
            <Section title="Who did what">
              <Rows
                label="Machines"
                rows={costs.workers}
                idOf={({ worker }) => worker}
                columns={[
                  MACHINE_COLUMN,
                  { title: 'Runs', isNumber: true, show: ({ executions }) => count(executions) },
                  { title: 'Worked', isNumber: true, show: ({ runMs }) => duration(runMs) },
                  { title: 'Came to nothing', isNumber: true, isExtra: true, show: ({ lost }) => count(sum(lost)) },
                  { title: 'Worth', isNumber: true, show: ({ paid }) => byc(paid) }
                ]}
              />
            </Section>
          )}
          {awarded.length > 0 && (
            <Section title="Machines that work on it">
              <Rows
                label="Machines that work on it"
                rows={awarded}
                idOf={({ worker }) => worker}
                columns={[
                  MACHINE_COLUMN,
                  { title: 'Time a chunk', isNumber: true, show: ({ expectedMs }) => duration(expectedMs) },
                  { title: 'Price a chunk', isNumber: true, show: ({ price }) => byc(price) }
                ]}
              />
            </Section>
          )}
          {refused.some(({ reasons }) => reasons.length > 0) && (
            <Section title="Machines that do not">
              <Rows
                label="Machines that do not"
                rows={refused}
                idOf={({ worker }) => worker}
                columns={[
                  { ...MACHINE_COLUMN, width: '35%' },
                  { title: 'Why', show: ({ reasons }) => reasons.map(({ text }) => sentence(text)).join(' ') }
                ]}
              />
            </Section>
          )}
        </>
      )}
    </Answer>
  )
}
