import { Button, Group, NumberInput, SegmentedControl, Slider, Stack, Switch, Text, Textarea } from '@mantine/core'
import { type ReactNode, useState } from 'react'
import type { OwnerRules, OwnerSettings } from '../../../model/owner-rules.ts'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView } from '../../parts/states.tsx'
import { saveOwnerSettings, useOwnerSettings } from './settings.ts'

/** Editor for the worker's resource limits and allowlists. */
export function WorkerLimitsPage() {
  const answer = useOwnerSettings()
  return (
    <>
      <PageHead
        title="Limits"
        about="Resource limits and allowed coordinators. Changes apply within two seconds."
        commands={{
          'All rules in force': 'nightshift config list',
          'A quarter while I work': 'nightshift config set inUse.cpu 25 inUse.memory 25'
        }}
      />
      <QueryView of={answer}>{({ rules }) => <Limits key={JSON.stringify(rules)} rules={rules} />}</QueryView>
    </>
  )
}

function Limits({ rules }: { rules: OwnerRules }) {
  const [changed, setChanged] = useState<OwnerSettings>({})
  const now = { ...rules, ...changed } as OwnerRules
  const change = (part: OwnerSettings): void => setChanged({ ...changed, ...part })
  const share = (group: 'inUse' | 'idle', what: 'cpu' | 'memory', label: string): ReactNode => (
    <div>
      <Group justify="space-between" mb={6}>
        <Text size="sm">{label}</Text>
        <Text size="sm" fw={600} className="numbers">
          {now[group][what]} %
        </Text>
      </Group>
      <Slider
        thumbLabel={`${label}, ${group === 'idle' ? 'while it is idle' : 'while you use it'}`}
        min={1}
        max={100}
        label={null}
        value={now[group][what]}
        onChange={value => change({ [group]: { ...now[group], [what]: value } })}
        mb="lg"
      />
    </div>
  )
  const speed = (setting: 'downloadMbit' | 'uploadMbit', label: string): ReactNode => (
    <NumberInput
      label={label}
      suffix=" Mbit/s"
      min={1}
      value={now[setting] ?? ''}
      onChange={value => change({ [setting]: typeof value === 'number' ? value : null })}
    />
  )
  return (
    <Stack gap="lg">
      <div className="pair">
        <Panel title="While you use it">
          {share('inUse', 'cpu', 'CPU')}
          {share('inUse', 'memory', 'Memory')}
          <SegmentedControl
            fullWidth
            aria-label="While you use it"
            data={[
              { value: 'reduce', label: 'Throttle' },
              { value: 'pause', label: 'Pause' }
            ]}
            value={now.whenInUse}
            onChange={value => change({ whenInUse: value })}
          />
        </Panel>
        <Panel title="While it is idle">
          {share('idle', 'cpu', 'CPU')}
          {share('idle', 'memory', 'Memory')}
          <Switch
            label="Run on battery"
            checked={now.onBattery === 'run'}
            onChange={event => change({ onBattery: event.currentTarget.checked ? 'run' : 'pause' })}
          />
          <Switch
            mt="sm"
            label="Stay awake while there is work"
            checked={now.keepAwake}
            onChange={event => change({ keepAwake: event.currentTarget.checked })}
          />
        </Panel>
      </div>
      <div className="pair">
        <Panel title="Disk and traffic">
          <Stack>
            <NumberInput
              label="Disk limit"
              suffix=" GiB"
              min={0.1}
              value={now.diskGib}
              onChange={value => {
                if (typeof value === 'number') change({ diskGib: value })
              }}
            />
            <NumberInput
              label="Monthly traffic limit"
              description="Empty means no limit"
              suffix=" GiB"
              min={1}
              value={now.traffic?.gib ?? ''}
              onChange={value =>
                change({ traffic: typeof value === 'number' ? { gib: value, days: now.traffic?.days ?? 30 } : null })
              }
            />
            {speed('downloadMbit', 'Download speed limit')}
            {speed('uploadMbit', 'Upload speed limit')}
            <Switch
              label="Read and write the buckets of jobs directly"
              checked={now.buckets}
              onChange={event => change({ buckets: event.currentTarget.checked })}
            />
          </Stack>
        </Panel>
        <Panel title="Coordinators and apps">
          <Stack>
            <Names
              label="Only for these coordinators"
              description="Their ids, one per line; empty means everybody"
              value={now.coordinators.allow}
              onChange={allow => change({ coordinators: { ...now.coordinators, allow } })}
            />
            <Names
              label="Never run these apps"
              description="Names, one per line; * is a wildcard"
              value={now.apps.deny}
              onChange={deny => change({ apps: { ...now.apps, deny } })}
            />
            <Switch
              label="Run only the labs' own jobs, and none of their members'"
              checked={!now.memberJobs}
              onChange={event => change({ memberJobs: !event.currentTarget.checked })}
            />
          </Stack>
        </Panel>
      </div>
      <div>
        <Button
          disabled={Object.keys(changed).length === 0}
          onClick={() => void saveOwnerSettings(changed, 'Limits saved')}
        >
          Save limits
        </Button>
      </div>
    </Stack>
  )
}

interface NamesProps {
  readonly label: string
  readonly description: string
  readonly value: readonly string[]
  readonly onChange: (names: string[]) => void
}

function Names({ value, onChange, ...about }: NamesProps) {
  const [text, setText] = useState(value.join('\n'))
  return (
    <Textarea
      {...about}
      autosize
      minRows={2}
      value={text}
      onChange={({ currentTarget: { value: typed } }) => {
        setText(typed)
        const names = typed.trim().split(/\s*\n\s*/)
        onChange(names.filter(name => name !== ''))
      }}
    />
  )
}
