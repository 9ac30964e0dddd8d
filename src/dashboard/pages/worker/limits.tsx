import { Button, Group, SegmentedControl, Slider, Stack, Switch, Text, Textarea } from '@mantine/core'
import { type ReactNode, useState } from 'react'
import type { OwnerRules, OwnerSettings } from '../../../model/owner-rules.ts'
import { counted, shortPeer } from '../../../model/labels.ts'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { Form, useFieldProblem } from '../../parts/form.tsx'
import { NumberField } from '../../parts/number-field.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView } from '../../parts/states.tsx'
import { useUnsavedQuestion } from '../../parts/unsaved.ts'
import { saveOwnerSettings, useOwnerSettings, withChange } from './settings.ts'

/** Editor for the worker's resource limits and allowlists. */
export function WorkerLimitsPage({ status }: { status: WorkerStatus }) {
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
      <QueryView of={answer}>
        {({ rules }) => (
          <Limits
            rules={rules}
            labs={Object.keys(status.coordinatorNames).concat(status.coordinators.map(({ peer }) => peer))}
          />
        )}
      </QueryView>
    </>
  )
}

/** @param labs the ids of the coordinators that this machine knows */
function Limits({ rules, labs }: { rules: OwnerRules; labs: readonly string[] }) {
  const [changed, setChanged] = useState<OwnerSettings>({})
  useUnsavedQuestion(Object.keys(changed).length > 0)
  const now = withChange(rules, changed)
  const change = (part: OwnerSettings): void => setChanged(withChange(changed, part))
  const save = async (): Promise<void> => {
    if (await saveOwnerSettings(changed, 'Limits saved')) setChanged({})
  }
  /** `lend` and `status` print the end of an id. */
  const fullId = (id: string): string | undefined =>
    labs.find(peer => shortPeer(peer) === id) ?? (id.length > 40 ? id : undefined)
  const trafficDays = now.traffic?.days ?? 30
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
        onChange={value => change({ [group]: { [what]: value } })}
        mb="lg"
      />
    </div>
  )
  const speed = (setting: 'downloadMbit' | 'uploadMbit', label: string): ReactNode => (
    <NumberField
      label={label}
      description="Mbit/s; empty means no limit"
      min={1}
      value={now[setting] ?? undefined}
      onChange={value => change({ [setting]: value ?? null })}
    />
  )
  return (
    <Form onSend={save}>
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
              <NumberField
                label="Disk limit"
                description="GiB"
                isRequired
                min={0.1}
                value={now.diskGib}
                onChange={diskGib => change({ diskGib })}
              />
              <NumberField
                label="Traffic limit"
                description={`GiB in ${counted(trafficDays, 'day')}; empty means no limit`}
                min={1}
                value={now.traffic?.gib}
                onChange={gib => change({ traffic: gib === undefined ? null : { gib, days: trafficDays } })}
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
                resolve={fullId}
                onChange={allow => change({ coordinators: { allow } })}
              />
              <Names
                label="Never run these apps"
                description="Names, one per line; * is a wildcard"
                value={now.apps.deny}
                onChange={deny => change({ apps: { deny } })}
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
          <Button type="submit" disabled={Object.keys(changed).length === 0}>
            Save limits
          </Button>
        </div>
      </Stack>
    </Form>
  )
}

interface NamesProps {
  readonly label: string
  readonly description: string
  readonly value: readonly string[]
  /** Returns the name to save for a line, or undefined if it names nothing. */
  readonly resolve?: (line: string) => string | undefined
  readonly onChange: (names: string[]) => void
}

function Names({ value, resolve = line => line, onChange, ...about }: NamesProps) {
  const [text, setText] = useState(value.join('\n'))
  const [problem, setProblem] = useState<string>()
  const ref = useFieldProblem<HTMLTextAreaElement>(problem)
  return (
    <Textarea
      {...about}
      ref={ref}
      autosize
      minRows={2}
      value={text}
      error={problem}
      onChange={({ currentTarget: { value: typed } }) => {
        setText(typed)
        const lines = typed
          .split('\n')
          .map(line => line.trim())
          .filter(line => line !== '')
        const unknown = lines.find(line => resolve(line) === undefined)
        setProblem(unknown === undefined ? undefined : `This machine knows no ${unknown}. Enter the whole id.`)
        if (unknown === undefined) onChange(lines.flatMap(line => resolve(line) ?? []))
      }}
    />
  )
}
