import { Button, Group, SegmentedControl, Select, SimpleGrid, Stack, Textarea, TextInput } from '@mantine/core'
import { Play } from 'lucide-react'
import { useState } from 'react'
import { Link, useLocation, useSearchParams } from 'wouter'
import type { DataLocation } from '../../../model/block.ts'
import { requestApi } from '../../connection.ts'
import { type CatalogItem, type ListedJob, type JsonSchema, useApiQuery, useMe, useOwnerLabel } from '../../data.ts'
import { SchemaForm, type Values } from '../../parts/schema-form.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView, FailureNotice, MutedText } from '../../parts/states.tsx'
import { useCommandApp } from './command-app.ts'
import {
  bodyOf,
  commandOf,
  type Draft,
  draftOf,
  EMPTY,
  isAddress,
  isBucketAddress,
  JOB_LIMITS_FORM,
  defaultPartitioning,
  dataSourceFields
} from './draft.ts'
import { BucketOutput, DataInput } from './data.tsx'
import { PlanOf } from './plan.tsx'
import { SaveTemplate } from './save-template.tsx'
import { useSentFiles } from './sent-files.ts'
import { Form } from '../../parts/form.tsx'

interface Template extends Pick<Draft, 'app' | 'partitioner' | 'assembler' | 'params'> {
  readonly id: string
  readonly owner: string
  readonly config?: Values
  readonly dataSource?: DataLocation | null
}

export function NewJobPage() {
  const { isOwner, user } = useMe()
  const [query] = useSearchParams()
  const like = query.get('like')
  const wanted = query.get('app') ?? ''
  // The URL is untrusted. Encoding prevents path traversal to an uploaded file that mimics a job.
  const earlier = useApiQuery<{ job: ListedJob }>(
    like === null ? undefined : `/v1/computing/jobs/${encodeURIComponent(like)}`
  )
  const apps = useApiQuery<{ apps: readonly CatalogItem[] }>('/v1/dev/apps?limit=1000')
  const engines = useApiQuery<{ engines: readonly CatalogItem[] }>('/v1/dev/engines?limit=1000')
  const templates = useApiQuery<{ templates: readonly Template[] }>('/v1/dev/templates?limit=1000')
  for (const needed of like === null ? [apps, engines] : [apps, engines, earlier])
    if (needed.data === undefined) return <QueryView<unknown> of={needed}>{() => null}</QueryView>
  const known = apps.data?.apps ?? []
  const { job } = earlier.data ?? {}
  const first: Draft =
    job === undefined
      ? { ...EMPTY, app: wanted, kind: known.length === 0 && isOwner ? 'command' : 'app' }
      : { ...draftOf(job, user?.id), reuse: query.has('reuse') ? job.id : undefined }
  return (
    <JobForm
      apps={known}
      engines={engines.data?.engines ?? []}
      templates={templates.data?.templates ?? []}
      first={first}
    />
  )
}

const strictnessOf = (trust: unknown): number => ['verified', 'private', 'local'].findIndex(level => level === trust)

interface JobFormProps {
  readonly apps: readonly CatalogItem[]
  readonly engines: readonly CatalogItem[]
  readonly templates: readonly Template[]
  readonly first: Draft
}

function JobForm({ apps, engines, templates, first }: JobFormProps) {
  // Commands run host programs, which only the owner may do.
  const { isOwner } = useMe()
  const [draft, setDraft] = useState(first)
  const [error, setError] = useState<unknown>()
  const [isStarting, setIsStarting] = useState(false)
  const input = useSentFiles()
  const typed = useCommandApp(draft.kind === 'command' ? draft.command : '')
  const [, go] = useLocation()
  const app = useApiQuery<{ block: { paramsSchema?: JsonSchema } }>(
    draft.app === '' ? undefined : `/v1/dev/blocks/${encodeURIComponent(draft.app)}`
  )
  const change = (part: Partial<Draft>): void => setDraft(before => ({ ...before, ...part }))
  const setParams = (of: keyof Draft['params'], values: Values): void =>
    change({ params: { ...draft.params, [of]: values } })
  const choose = (value: string | null): void => {
    const template = templates.find(({ id }) => value === `template ${id}`)
    if (template === undefined) change({ template: '', app: value ?? '', params: { ...draft.params, app: {} } })
    else {
      const { app: tag, partitioner, assembler, params, config = {}, dataSource } = template
      // Never relax the trust level: its field is collapsed, so the change would go unnoticed.
      const { trust, budget } = draft.config
      const isKept = strictnessOf(trust) > strictnessOf(config['trust'])
      // Keep a typed budget: a member's template has none, and the default may be much higher.
      const isTyped =
        budget !== undefined && budget !== templates.find(({ id }) => id === draft.template)?.config?.['budget']
      change({
        template: template.id,
        app: tag,
        partitioner,
        assembler,
        params: { ...EMPTY.params, ...params },
        config: { ...config, ...(isKept ? { trust } : {}), ...(isTyped ? { budget } : {}) },
        ...dataSourceFields(dataSource)
      })
    }
  }
  const chosen = draft.kind === 'command' ? typed.app : draft.app
  const body = bodyOf(draft, chosen, input.sent)
  const chooseFiles = (files: readonly File[]): void => {
    input.choose(files)
    if (draft.kind !== 'command' || files.length === 0) return
    const { partitioner, assembler, cut } = defaultPartitioning(files)
    change({ partitioner, assembler, params: { ...draft.params, partitioner: cut, assembler: {} } })
  }
  const changeAddress = (part: Partial<Draft>): void => {
    // Detach the template, or its data source would apply again.
    change(part.address === '' ? { ...part, template: '' } : part)
  }
  const submit = async (isStarted: boolean): Promise<void> => {
    setIsStarting(true)
    setError(undefined)
    await requestApi<{ job: ListedJob }>('POST', '/v1/computing/jobs', { ...body, run: isStarted }).then(
      ({ job }) => go(`/jobs/${job.id}`),
      setError
    )
    setIsStarting(false)
  }
  const hasBadOutput =
    isBucketAddress(draft.address) && Boolean(draft.destination) && !isBucketAddress(draft.destination)
  const isReady =
    chosen !== '' && !input.isSending && (draft.address === '' || isAddress(draft.address)) && !hasBadOutput
  return (
    <>
      <PageHead
        title="New job"
        commands={{ 'This job as a command': commandOf(draft, input.files), 'As JSON': JSON.stringify(body) }}
      />
      <Form onSend={async button => await submit(button !== 'draft')}>
        <div className="two">
          <Stack gap="lg">
            <Panel title="What to run">
              <Stack gap="md">
                {isOwner && (
                  <SegmentedControl
                    aria-label="What to run"
                    value={draft.kind}
                    onChange={kind => change({ kind })}
                    data={[
                      { value: 'app', label: 'An app' },
                      { value: 'command', label: 'A command' }
                    ]}
                  />
                )}
                {draft.kind === 'command' ? (
                  <Textarea
                    label="Command"
                    description={
                      'It reads a chunk on stdin and writes its result to stdout. ' +
                      'It runs on your own machines, with their programs.'
                    }
                    placeholder="grep -i error | sort | uniq -c"
                    autosize
                    minRows={2}
                    styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)' } }}
                    value={draft.command}
                    onChange={event => change({ command: event.currentTarget.value })}
                  />
                ) : (
                  <ChooseApp apps={apps} templates={templates} value={draft.app} onChange={choose} />
                )}
                {draft.kind === 'command' && (
                  <MutedText>
                    For files on the coordinator's machine, <Link href="/map">run it on each file</Link> without an
                    upload.
                  </MutedText>
                )}
                {typed.error !== undefined && <FailureNotice error={typed.error} />}
                {draft.kind === 'app' && (
                  <SchemaForm
                    schema={app.data?.block.paramsSchema}
                    values={draft.params.app}
                    onChange={values => setParams('app', values)}
                  />
                )}
              </Stack>
            </Panel>
            <Panel title="Data">
              <DataInput draft={draft} input={input} onFiles={chooseFiles} onAddress={changeAddress} />
              {isBucketAddress(draft.address) && <BucketOutput draft={draft} onChange={change} />}
            </Panel>
            <Panel title="Partitioning and assembly">
              <SimpleGrid cols={{ base: 1, sm: 2 }} spacing="lg">
                {(['partitioner', 'assembler'] as const).map(kind => (
                  <EngineChoice
                    key={kind}
                    kind={kind}
                    engines={engines}
                    name={draft[kind]}
                    values={draft.params[kind]}
                    onChange={(name, values) => change({ [kind]: name, params: { ...draft.params, [kind]: values } })}
                  />
                ))}
              </SimpleGrid>
            </Panel>
            <Panel>
              <details className="more">
                <summary>Name and limits</summary>
                <Stack gap="sm">
                  <TextInput
                    label="Name"
                    placeholder={draft.app}
                    value={draft.name}
                    onChange={event => change({ name: event.currentTarget.value })}
                  />
                  <SchemaForm
                    schema={JOB_LIMITS_FORM}
                    values={draft.config}
                    onChange={config => {
                      // Detach the template if a setting was cleared, or its value would apply again.
                      const isWhole = Object.keys(draft.config).every(key => key in config)
                      change({ config, ...(isWhole ? {} : { template: '' }) })
                    }}
                  />
                </Stack>
              </details>
            </Panel>
          </Stack>
          <div className="beside">
            <Panel title="Estimate">
              <Stack>
                {isReady ? (
                  <PlanOf body={body} hasData={input.files.length > 0 || draft.address !== ''} />
                ) : (
                  <MutedText>Choose what to run to see its estimated time and cost.</MutedText>
                )}
                {error !== undefined && <FailureNotice error={error} />}
                <Group grow>
                  <Button type="submit" leftSection={<Play size={16} />} disabled={!isReady} loading={isStarting}>
                    Start
                  </Button>
                  <Button type="submit" name="draft" variant="default" disabled={!isReady}>
                    Save as draft
                  </Button>
                </Group>
                {draft.kind === 'app' && <SaveTemplate draft={draft} />}
              </Stack>
            </Panel>
          </div>
        </div>
      </Form>
    </>
  )
}

interface ChooseAppProps extends Pick<JobFormProps, 'apps' | 'templates'> {
  readonly value: string
  readonly onChange: (value: string | null) => void
}

function ChooseApp({ apps, templates, value, onChange }: ChooseAppProps) {
  const { isOwner } = useMe()
  const ownerLabel = useOwnerLabel()
  if (apps.length === 0)
    return (
      <MutedText>
        There is no app yet. Add one under <Link href="/apps">Apps and engines</Link>
        {isOwner ? ', or type a command.' : '.'}
      </MutedText>
    )
  const items = templates.map(({ id, owner }) => ({ value: `template ${id}`, label: ownerLabel(id, owner) }))
  const active = apps.filter(({ status }) => status === 'active')
  return (
    <Select
      label="App or template"
      searchable
      data={[
        ...(items.length === 0 ? [] : [{ group: 'Templates', items }]),
        { group: 'Apps', items: active.map(({ id, owner }) => ({ value: id, label: ownerLabel(id, owner) })) }
      ]}
      value={value === '' ? null : value}
      onChange={onChange}
      description={apps.find(({ id }) => id === value)?.description}
      nothingFoundMessage="No such app"
    />
  )
}

const summarize = (values: Values): string =>
  Object.entries(values)
    .map(([key, value]) => `${key} ${typeof value === 'string' ? value : JSON.stringify(value)}`.slice(0, 40))
    .join(', ')

interface EngineChoiceProps {
  readonly kind: 'partitioner' | 'assembler'
  readonly engines: readonly CatalogItem[]
  readonly name: string
  readonly values: Values
  readonly onChange: (name: string, values: Values) => void
}

function EngineChoice({ kind, engines, name, values, onChange }: EngineChoiceProps) {
  const ownerLabel = useOwnerLabel()
  const fitting = engines.filter(({ type }) => type === kind)
  const chosen = fitting.find(({ id }) => id === name)
  return (
    <Stack gap="sm">
      <Select
        label={kind === 'partitioner' ? 'Partitioner' : 'Assembler'}
        description={chosen?.description}
        // Description last, so that the two selects line up.
        inputWrapperOrder={['label', 'input', 'description']}
        data={fitting.map(({ id, owner }) => ({ value: id, label: ownerLabel(id, owner) }))}
        value={name}
        allowDeselect={false}
        onChange={next => onChange(next ?? 'passthrough', {})}
      />
      {Object.keys(chosen?.paramsSchema?.properties ?? {}).length > 0 && (
        <details className="more">
          <summary>{Object.keys(values).length === 0 ? 'Settings' : `Settings: ${summarize(values)}`}</summary>
          <SchemaForm schema={chosen?.paramsSchema} values={values} onChange={next => onChange(name, next)} />
        </details>
      )}
    </Stack>
  )
}
