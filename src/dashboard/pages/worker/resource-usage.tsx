import { Group, Text } from '@mantine/core'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { bytes, memory, short } from '../../format.ts'
import { ProgressBar } from '../../parts/job-state.tsx'
import { Panel } from '../../parts/shell.tsx'
import { MutedText } from '../../parts/states.tsx'

export const ResourceUsagePanel = ({ status }: { status: WorkerStatus }) => (
  <Panel title="Resource usage">
    <ResourceUsage status={status} />
    <MutedText mt="md">
      The machine has {cores(status.capacity.cores)} and {memory(status.capacity.memoryMiB)} of memory.
      {status.platforms.includes('docker') && ' The memory of Docker and Podman containers is not counted here.'}
    </MutedText>
  </Panel>
)

const cores = (value: number): string => `${short(value)} ${value === 1 ? 'core' : 'cores'}`

interface Measure {
  readonly name: string
  readonly used: number
  readonly max: number
  readonly text: string
}

/** Resource usage of the worker and its tasks against the owner's limits. */
function ResourceUsage({ status: { allowance, seen, rules } }: { status: WorkerStatus }) {
  const gib = 1024 ** 3
  const usedBytes = useApiQuery<{ usedBytes?: number }>('/v1/owner/memory', 3000).data?.usedBytes
  const limit = rules?.traffic?.gib
  const measures: readonly Measure[] = [
    {
      name: 'CPU',
      used: seen.ownCores ?? 0,
      max: allowance.cores,
      text: `${seen.ownCores === undefined ? '' : `${short(seen.ownCores)} of `}${cores(allowance.cores)} allowed`
    },
    {
      name: 'Memory',
      used: usedBytes ?? 0,
      max: allowance.memoryMiB * 1024 ** 2,
      text: `${usedBytes === undefined ? '' : `${bytes(usedBytes)} of `}${memory(allowance.memoryMiB)} allowed`
    },
    ...(rules === undefined
      ? []
      : [
          {
            name: 'Disk',
            used: seen.diskBytes,
            max: rules.diskGib * gib,
            text: `${bytes(seen.diskBytes)} of ${bytes(rules.diskGib * gib)} allowed`
          }
        ]),
    {
      name: 'Traffic',
      used: seen.trafficBytes,
      max: limit === undefined ? 0 : limit * gib,
      text: `${bytes(seen.trafficBytes)}${limit === undefined ? ', no limit' : ` of ${bytes(limit * gib)} allowed`}`
    }
  ]
  return (
    <div className="measures">
      {measures.map(({ name, used, max, text }) => (
        <div key={name}>
          <Group justify="space-between" mb={6}>
            <Text size="sm" fw={550}>
              {name}
            </Text>
            <MutedText className="numbers">{text}</MutedText>
          </Group>
          <ProgressBar role="meter" label={name} share={max === 0 ? 0 : Math.min(1, used / max)} text={text} />
        </div>
      ))}
    </div>
  )
}
