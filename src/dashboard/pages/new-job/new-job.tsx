import { Button, Group, SegmentedControl, Select, SimpleGrid, Stack, Textarea, TextInput } from '@mantine/core'
import { Play } from 'lucide-react'
import { useState } from 'react'
import { Link, useLocation, useSearchParams } from 'wouter'
import type { JobProvenance } from '../../../api/routes/job-details.ts'
import type { AssetChoices } from '../../../model/asset.ts'
import { requestApi } from '../../connection.ts'
import { type CatalogItem, type ListedJob, type JsonSchema, useApiQuery, useMe, useOwnerLabel } from '../../data.ts'
import { SchemaForm, type Values } from '../../parts/schema-form.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView, FailureNotice, LoadingIndicator, MutedText } from '../../parts/states.tsx'
import { useCommandApp } from './command-app.ts'
import {
  bodyOf,
  commandOf,
  type Draft,
  draftOf,
  editedDraftOf,
  EMPTY,
  isAddress,
  isBucketAddress,
  JOB_LIMITS_FORM,
  defaultPartitioning
} from './draft.ts'
import { BucketOutput, DataInput } from './data.tsx'
import { PlanOf } from './plan.tsx'
import { SaveTemplate } from './save-template.tsx'
import { useSentFiles } from './sent-files.ts'
import { type FormTemplate, withApp, withTemplate } from './templates.ts'
import { showError } from '../../parts/act.ts'
import { AssetFields, withSharingQuestion } from '../../parts/asset-fields.tsx'
import { Form } from '../../parts/form.tsx'

export function NewJobPage() {
  const { isOwner, user } = useMe()
  const [query] = useSearchParams()
  const like = query.get('like')
  // The URL is untrusted. Encoding prevents path traversal to an uploaded file that mimics a job.
  const path = like === null ? undefined : `/v1/computing/jobs/${encodeURIComponent(like)}`
  const earlier = useApiQuery<{ job: ListedJob }>(path)
  const origin = useApiQuery<JobProvenance>(path && `${path}/origin`)
  const apps = useApiQuery<{ apps: readonly CatalogItem[] }>('/v1/dev/apps?limit=1000')
  const engines = useApiQuery<{ engines: readonly CatalogItem[] }>('/v1/dev/engines?limit=1000')
  const templates = useApiQuery<{ templates: readonly FormTemplate[] }>('/v1/dev/templates?limit=1000')
  // The form starts from these once, so a cached answer will not do.
  for (const needed of [apps, engines, templates, ...(like === null ? [] : [earlier, origin])]) {
    if (needed.data === undefined) return <QueryView<unknown> of={needed}>{() => null}</QueryView>
    if (!needed.isFetchedAfterMount) return <LoadingIndicator />
  }
  const lists = {
    apps: apps.data?.apps ?? [],
    engines: engines.data?.engines ?? [],
    templates: templates.data?.templates ?? []
  }
  if (earlier.data === undefined || origin.data === undefined) {
    const wanted = query.get('app')
    const blank: Draft = { ...EMPTY, kind: lists.apps.length === 0 && isOwner ? 'command' : 'app' }
    const app = lists.apps.find(({ id, name }) => id === wanted || name === wanted)
    return <JobForm {...lists} first={withApp(blank, app, lists.templates)} files={[]} />
  }
  const { job } = earlier.data
  const isOwn = job.templateInfo.owner === user?.id
  const { files = [], inputFrom, assets } = isOwn ? origin.data : {}
  if (query.has('edit') && isOwn && job.run === null)
    return <JobForm key={job.id} {...lists} first={editedDraftOf(job, origin.data)} files={files} replaces={job.id} />
  const copy = { ...draftOf(job, user?.id), inputFrom, reuse: query.has('reuse') ? job.id : undefined }
  return <JobForm key={job.id} {...lists} first={job.run === null ? { ...copy, assets } : copy} files={files} />
}

interface JobFormProps {
  readonly apps: readonly CatalogItem[]
  readonly engines: readonly CatalogItem[]
  readonly templates: readonly FormTemplate[]
  readonly first: Draft
  readonly files: JobProvenance['files']
  /** the draft that is being edited */
  readonly replaces?: string
}

/** A manifest's `assets` may be some other tool's. */
function assetsNamedIn(assets: unknown): AssetChoices {
  if (typeof assets !== 'object' || assets === null || Array.isArray(assets)) return {}
  return Object.fromEntries(Object.entries(assets).filter(([, name]) => typeof name === 'string'))
}

/** Removes the draft that an edited one replaces, unless it was started meanwhile. */
async function removeDraft(id: string): Promise<void> {
  const path = `/v1/computing/jobs/${id}`
  if ((await requestApi<{ job: ListedJob }>('GET', path)).job.run === null) await requestApi('DELETE', path)
}

function JobForm({ apps, engines, templates, first, files: earlierFiles, replaces }: JobFormProps) {
  // Commands run host programs, which only the owner may do.
  const { isOwner } = useMe()
  const [draft, setDraft] = useState(first)
  const [error, setError] = useState<unknown>()
  const [isStarting, setIsStarting] = useState(false)
  const input = useSentFiles(earlierFiles)
  const typed = useCommandApp(draft.kind === 'command' ? draft.command : '')
  const [, go] = useLocation()
  const app = useApiQuery<{ block: { paramsSchema?: JsonSchema; manifest: { assets?: unknown } } }>(
    draft.app === '' ? undefined : `/v1/dev/blocks/${encodeURIComponent(draft.app)}`
  )
  const change = (part: Partial<Draft>): void => setDraft(before => ({ ...before, ...part }))
  const setParams = (of: keyof Draft['params'], values: Values): void =>
    change({ params: { ...draft.params, [of]: values } })
  const choose = (value: string | null): void => {
    const template = templates.find(({ id }) => value === `template ${id}`)
    const named = apps.find(({ id }) => id === value)
    setDraft(template === undefined ? withApp(draft, named, templates) : withTemplate(draft, template, templates))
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
    await withSharingQuestion(
      async consent =>
        await requestApi<{ job: ListedJob }>('POST', '/v1/computing/jobs', { ...body, ...consent, run: isStarted })
    ).then(async ({ job }) => {
      if (replaces !== undefined) await removeDraft(replaces).catch(showError)
      go(`/jobs/${job.id}`, { replace: replaces !== undefined })
    }, setError)
    setIsStarting(false)
  }
  const hasBadOutput =
    isBucketAddress(draft.address) && Boolean(draft.destination) && !isBucketAddress(draft.destination)
  const hasInput = !input.isSending && input.lost.length === 0
  const isReady = chosen !== '' && hasInput && (draft.address === '' || isAddress(draft.address)) && !hasBadOutput
  return (
    <>
      <PageHead
        title={replaces === undefined ? 'New job' : 'Edit a draft'}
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
                  <ChooseApp apps={apps} templates={templates} draft={draft} onChange={choose} />
                )}
                {draft.kind === 'command' && (
                  <MutedText>
                    For files on the coordinator's machine, <Link href="/map">run it on each file</Link> without an
                    upload.
                  </MutedText>
                )}
                {typed.error !== undefined && <FailureNotice error={typed.error} />}
                {draft.kind === 'app' && (
                  <AssetFields
                    defaults={assetsNamedIn(app.data?.block.manifest.assets)}
                    chosen={draft.assets ?? {}}
                    onChange={assets => change({ assets })}
                  />
                )}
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
                  <MutedText>Choose what to run, and its data, to see its estimated time and cost.</MutedText>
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
  readonly draft: Draft
  readonly onChange: (value: string | null) => void
}

function ChooseApp({ apps, templates, draft, onChange }: ChooseAppProps) {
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
  const template = `template ${draft.template}`
  const value = items.some(item => item.value === template) ? template : draft.app
  // A copied job may have run a directory that was never pushed under its name.
  const isListed = value === '' || value === template || active.some(({ id }) => id === value)
  return (
    <Select
      label="App or template"
      searchable
      data={[
        ...(items.length === 0 ? [] : [{ group: 'Templates', items }]),
        { group: 'Apps', items: active.map(({ id, owner }) => ({ value: id, label: ownerLabel(id, owner) })) },
        ...(isListed ? [] : [{ value, label: value.startsWith('sha256:') ? 'The app of the earlier job' : value }])
      ]}
      value={value === '' ? null : value}
      onChange={onChange}
      allowDeselect={false}
      description={apps.find(({ id }) => id === draft.app)?.description}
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
  const options = fitting.map(({ id, owner }) => ({ value: id, label: ownerLabel(id, owner) }))
  return (
    <Stack gap="sm">
      <Select
        label={kind === 'partitioner' ? 'Partitioner' : 'Assembler'}
        description={chosen?.description}
        // Description last, so that the two selects line up.
        inputWrapperOrder={['label', 'input', 'description']}
        data={chosen === undefined ? [...options, { value: name, label: name.slice(0, 40) }] : options}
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
