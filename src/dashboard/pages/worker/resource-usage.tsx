import { Group, Text } from '@mantine/core'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { bytes, memory, short } from '../../format.ts'
import { ProgressBar } from '../../parts/job-state.tsx'
import { Panel } from '../../parts/shell.tsx'
import { MutedText } from '../../parts/states.tsx'

const GIB = 1024 ** 3

const cores = (value: number): string => `${short(value)} ${value === 1 ? 'core' : 'cores'}`

/** Resource usage of the worker and its tasks against the owner's limits. */
export function ResourceUsagePanel({ status }: { status: WorkerStatus }) {
  const { allowance, seen, rules, capacity, platforms } = status
  const usedBytes = useApiQuery<{ usedBytes?: number }>('/v1/owner/memory', 3000).data?.usedBytes
  const trafficGib = rules?.traffic?.gib
  return (
    <Panel title="Resource usage">
      <div className="measures">
        <Measure name="CPU" used={seen.ownCores} max={allowance.cores} format={short} formatMax={cores} />
        <Measure name="Memory" used={usedBytes} max={allowance.memoryMiB * 1024 ** 2} />
        {rules !== undefined && <Measure name="Disk" used={seen.diskBytes} max={rules.diskGib * GIB} />}
        <Measure
          name="Traffic"
          used={seen.trafficBytes}
          max={trafficGib === undefined ? undefined : trafficGib * GIB}
        />
      </div>
      <MutedText mt="md">
        The machine has {cores(capacity.cores)} and {memory(capacity.memoryMiB)} of memory.
        {platforms.includes('docker') && ' The memory of Docker and Podman containers is not counted here.'}
      </MutedText>
    </Panel>
  )
}

interface MeasureProps {
  readonly name: string
  readonly used: number | undefined
  readonly max: number | undefined
  readonly format?: (value: number) => string
  readonly formatMax?: (value: number) => string
}

function Measure({ name, used, max, format = bytes, formatMax = format }: MeasureProps) {
  const usedOf = used === undefined ? '' : `${format(used)} of `
  const text = max === undefined ? `${format(used ?? 0)}, no limit` : `${usedOf}${formatMax(max)} allowed`
  return (
    <div>
      <Group justify="space-between" mb={6}>
        <Text size="sm" fw={550}>
          {name}
        </Text>
        <MutedText className="numbers">{text}</MutedText>
      </Group>
      <ProgressBar role="meter" label={name} share={max ? Math.min(1, (used ?? 0) / max) : 0} text={text} />
    </div>
  )
}
