import { Button, Stack, Switch, Text } from '@mantine/core'
import { Box, Play } from 'lucide-react'
import { Link } from 'wouter'
import { hasCode, requestApi } from '../connection.ts'
import { type CatalogItem, useApiQuery, useOwnerLabel } from '../data.ts'
import { act, showDone, showError } from '../parts/act.ts'
import { chosenDirectory, droppedDirectory, packBlockUpload } from '../parts/block-upload.ts'
import { DropArea } from '../parts/drop-files.tsx'
import { DataTable } from '../parts/data-table.tsx'
import { PageHead, Panel } from '../parts/shell.tsx'
import { Empty, LogBox, QueryView, sentence } from '../parts/states.tsx'
import { PLATFORM_LABELS } from '../format.ts'

const KINDS = { app: 'App', partitioner: 'Partitioner', assembler: 'Assembler' } as const

export function AppsPage() {
  const apps = useApiQuery<{ apps: readonly CatalogItem[] }>('/v1/dev/apps?limit=1000')
  const engines = useApiQuery<{ engines: readonly CatalogItem[] }>('/v1/dev/engines?limit=1000')
  const all = engines.data?.engines ?? []
  const pushed = all.filter(({ platform }) => platform !== 'builtin')
  return (
    <>
      <PageHead
        title="Apps and engines"
        about="An app turns one chunk into a result. Engines partition the input and assemble the results."
        commands={{
          'Create an app': 'nightshift app new hello',
          'Test it locally': 'nightshift app test hello --input FILE',
          'Push it': 'nightshift app push hello'
        }}
      />
      <Stack gap="lg">
        <DropBlock />
        <Panel title="Yours">
          <QueryView of={apps}>{data => <Blocks blocks={[...data.apps, ...pushed]} />}</QueryView>
        </Panel>
        <div className="pair">
          <BuiltIn engines={all} kind="partitioner" />
          <BuiltIn engines={all} kind="assembler" />
        </div>
      </Stack>
    </>
  )
}

const UNISOLATED = 'this coordinator cannot isolate apps: outside of a container this one can do everything you can'
const isTrusted = (why: string): boolean => confirm(`${sentence(why)} Do you trust its author?`)

function DropBlock() {
  const push = async (dir: ReturnType<typeof droppedDirectory>): Promise<void> => {
    try {
      const { name, files } = await dir
      const { kind, data } = await packBlockUpload(files)
      // Ask now: no approval is requested for blocks already on the coordinator.
      const { isUnisolated } = await requestApi<{ isUnisolated: boolean }>('GET', '/v1/computing/status')
      if (isUnisolated && !isTrusted(UNISOLATED)) return
      const [path, done] = [`/v1/dev/${kind}`, 'Pushed and ready to use']
      // That approval covers all other risks.
      await requestApi('POST', path, isUnisolated ? { data } : { data, untrustedFolder: name }).then(
        () => showDone(done),
        async (error: unknown) => {
          if (!hasCode(error, 'NS_E_ISOLATION')) showError(error)
          else if (isTrusted(error.message)) await act('POST', path, done, { data })
        }
      )
    } catch (error) {
      showError((error as Error).message)
    }
  }
  return (
    <DropArea
      icon={<Box size={22} aria-hidden />}
      label="Drop the directory of an app or engine here"
      onDrop={({ items }) => void push(droppedDirectory(items))}
    >
      <input
        type="file"
        className="hidden-input"
        aria-label="Directory of an app or engine"
        ref={input => input?.setAttribute('webkitdirectory', '')}
        onChange={event => {
          const { files } = event.currentTarget
          if (files !== null && files.length > 0) void push(Promise.resolve(chosenDirectory(files)))
        }}
      />
    </DropArea>
  )
}

function Blocks({ blocks }: { blocks: readonly CatalogItem[] }) {
  const ownerLabel = useOwnerLabel()
  if (blocks.length === 0)
    return (
      <Empty icon={<Box />} title="None yet">
        <code>nightshift app new hello</code> creates a working example app. Drop it above.
      </Empty>
    )
  return (
    <DataTable
      label="Apps and engines"
      rows={blocks}
      idOf={({ id }) => id}
      columns={[
        {
          title: 'Name',
          show: ({ name, owner, version, description }) => (
            <>
              <Text size="sm" fw={550}>
                {ownerLabel(name, owner)}{' '}
                <Text span size="sm" c="dimmed" fw={400}>
                  {version}
                </Text>
              </Text>
              <Text size="xs" c="dimmed" lineClamp={2}>
                {description}
              </Text>
            </>
          )
        },
        { title: 'Kind', isExtra: true, width: 150, show: ({ type }) => KINDS[type] },
        { title: 'Runs in', isExtra: true, width: 170, show: ({ platform }) => PLATFORM_LABELS[platform] ?? platform },
        {
          title: 'Active',
          width: 130,
          show: ({ id, type, status }) => (
            <Switch
              aria-label={`Jobs may use ${id}`}
              checked={status === 'active'}
              onChange={event => {
                const isOn = event.currentTarget.checked
                void act(
                  'POST',
                  `/v1/dev/${type === 'app' ? 'apps' : 'engines'}/${encodeURIComponent(id)}/` +
                    (isOn ? 'activate' : 'deactivate'),
                  isOn ? `Jobs may use ${id}` : `No new job can use ${id}`
                )
              }}
            />
          )
        },
        {
          title: 'Try',
          isNumber: true,
          width: 80,
          show: ({ id, type }) =>
            type === 'app' && (
              <Button
                component={Link}
                href={`/new?app=${encodeURIComponent(id)}`}
                size="compact-sm"
                variant="default"
                leftSection={<Play size={13} />}
                aria-label={`Run ${id}`}
              >
                Run
              </Button>
            )
        }
      ]}
    />
  )
}

const BuiltIn = ({ engines, kind }: { engines: readonly CatalogItem[]; kind: CatalogItem['type'] }) => (
  <Panel title={`Built-in ${kind}s`}>
    {engines
      .filter(({ type, platform }) => type === kind && platform === 'builtin')
      .map(({ name, description, help }) => (
        <details key={name} className="engine">
          <summary>
            <b>{name}</b> {description}
          </summary>
          <LogBox label={`Help of ${name}`}>{help}</LogBox>
        </details>
      ))}
  </Panel>
)
