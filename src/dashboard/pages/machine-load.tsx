import { Link } from 'wouter'
import type { MachineActivity } from '../../coordinator/reports/machine-load.ts'
import type { MachineView } from '../../coordinator/reports/views.ts'
import type { LoadSample } from '../../model/machine-load.ts'
import { useApiQuery } from '../data.ts'
import { useLiveState } from '../live.ts'
import { RateChart } from '../parts/rate-chart.tsx'
import { Panel, Section, TitledTable } from '../parts/shell.tsx'
import { QueryView, MutedText } from '../parts/states.tsx'
import { count, countOf, duration, memory, shortId } from '../format.ts'

const POLL_MS = 3000

/** A machine's load over time, and the tasks that it is running. */
export function LoadPanels({ machine }: { machine: MachineView }) {
  const activity = useApiQuery<MachineActivity>(`/v1/computing/machines/${machine.peer}/load`, POLL_MS)
  const { jobs } = useLiveState()
  return (
    <>
      <Panel title="Load">
        <QueryView of={activity}>{({ samples }) => <Charts samples={samples} slots={machine.slots} />}</QueryView>
      </Panel>
      <TitledTable
        title="Running now"
        rows={activity.data?.running ?? []}
        idOf={({ jobId, chunk }) => `${jobId}/${chunk}`}
        columns={[
          {
            title: 'Job',
            show: ({ jobId }) => <Link href={`/jobs/${jobId}`}>{jobs.get(jobId)?.run?.name || shortId(jobId)}</Link>
          },
          {
            title: 'Task',
            show: ({ jobId, chunk }) => <Link href={`/jobs/${jobId}?chunk=${chunk}`}>{count(chunk)}</Link>
          },
          { title: 'Running for', isNumber: true, show: ({ runningMs }) => duration(runningMs) }
        ]}
      />
    </>
  )
}

function Charts({ samples, slots }: { samples: readonly LoadSample[]; slots: number }) {
  const last = samples.at(-1)
  if (last === undefined) return <MutedText>Waiting for its first heartbeat.</MutedText>
  const { cpuPercent, otherCpuPercent = 0, memoryUsedMiB = 0, memoryTotalMiB = 0 } = last
  const chart = (title: string, now: string, max: number, valueOf: (sample: LoadSample) => number | undefined) => (
    <Section title={title}>
      <MutedText className="numbers">{now}</MutedText>
      <RateChart
        label={title}
        max={max}
        data={[samples.map(({ at }) => at / 1000), samples.map(sample => valueOf(sample) ?? 0)]}
      />
    </Section>
  )
  return (
    <div className="measures">
      {chart('Chunks running', `${last.chunks} of ${countOf(slots, 'slot')}`, slots, ({ chunks }) => chunks)}
      {cpuPercent === undefined ? (
        <MutedText>
          This worker does not report its CPU and memory use. Only the owner’s up-to-date machines do.
        </MutedText>
      ) : (
        <>
          {chart('CPU, %', `${cpuPercent} %, other programs ${otherCpuPercent} %`, 100, sample => sample.cpuPercent)}
          {chart(
            'Memory, GiB',
            `${memory(memoryUsedMiB)} of ${memory(memoryTotalMiB)}`,
            memoryTotalMiB / 1024,
            sample => (sample.memoryUsedMiB ?? 0) / 1024
          )}
        </>
      )}
    </div>
  )
}
