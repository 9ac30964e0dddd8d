import { Button, Group, Text } from '@mantine/core'
import { Package, Plus } from 'lucide-react'
import type { AssetView } from '../../../model/asset.ts'
import { useApiQuery } from '../../data.ts'
import { bytes, countOf, shortId, since } from '../../format.ts'
import { act } from '../../parts/act.ts'
import { ASSETS_URL, assetReferenceOf, shortVersion } from '../../parts/asset-fields.tsx'
import { type Column, DataTable, RowLink } from '../../parts/data-table.tsx'
import { DialogButton } from '../../parts/dialog.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { Empty, QueryView } from '../../parts/states.tsx'
import { AddAsset } from './add-asset.tsx'

const POLL_MS = 5000
const MAX_LINKED_JOBS = 3

function Name({ label, version, source, isCurrent, isPublic, name }: AssetView) {
  const age = name === undefined ? 'kept for jobs' : isCurrent ? 'current' : 'earlier'
  return (
    <>
      <Text size="sm" fw={550} style={{ overflowWrap: 'anywhere' }}>
        {label}{' '}
        <Text span size="sm" c="dimmed" fw={400}>
          {shortVersion(version)}, {age}
        </Text>
      </Text>
      <Text size="xs" c="dimmed" lineClamp={2} style={{ overflowWrap: 'anywhere' }}>
        {isPublic ? 'Public' : 'Private'}, from {source}
      </Text>
    </>
  )
}

const Jobs = ({ jobs }: AssetView) => (
  <Group gap="xs">
    {jobs.slice(0, MAX_LINKED_JOBS).map(id => (
      <RowLink key={id} href={`/jobs/${id}`}>
        {shortId(id)}
      </RowLink>
    ))}
    {jobs.length > MAX_LINKED_JOBS && `and ${countOf(jobs.length - MAX_LINKED_JOBS, 'other')}`}
  </Group>
)

function RemoveButton(asset: AssetView) {
  const what = `${asset.label} ${shortVersion(asset.version)}`
  const remove = (): void => {
    if (confirm(`Remove ${what}? This cannot be undone.`))
      void act('DELETE', `${ASSETS_URL}/${encodeURIComponent(assetReferenceOf(asset))}`, `${what} was removed`)
  }
  if (asset.jobs.length > 0) return 'in use'
  return (
    <Button size="compact-xs" variant="default" aria-label={`Remove ${what}`} onClick={remove}>
      Remove
    </Button>
  )
}

const COLUMNS: readonly Column<AssetView>[] = [
  { title: 'Asset', show: asset => <Name {...asset} /> },
  { title: 'Used by', isExtra: true, show: asset => <Jobs {...asset} /> },
  { title: 'Added', isNumber: true, isExtra: true, show: ({ pushedAt }) => since(pushedAt) },
  { title: 'Files', isNumber: true, isExtra: true, show: ({ files }) => String(files) },
  { title: 'Size', isNumber: true, show: asset => bytes(asset.bytes) },
  { title: 'Remove', isNumber: true, show: asset => <RemoveButton {...asset} /> }
]

export function AssetsPage() {
  const assets = useApiQuery<{ assets: readonly AssetView[] }>(ASSETS_URL, POLL_MS)
  return (
    <>
      <PageHead
        title="Assets"
        about="Models and other large files that apps read. A worker fetches each version once."
        commands={{
          'Your assets': 'nightshift asset list',
          'Add a model': 'nightshift asset push t5 hf:google-t5/t5-small',
          'Remove one': 'nightshift asset remove t5'
        }}
      >
        <DialogButton label="Add an asset" leftSection={<Plus size={16} />}>
          {close => <AddAsset onDone={close} />}
        </DialogButton>
      </PageHead>
      <Panel>
        <QueryView of={assets}>
          {({ assets: rows }) =>
            rows.length === 0 ? (
              <Empty icon={<Package />} title="No assets yet">
                Add one, then name it under <code>assets</code> in an app's manifest.
              </Empty>
            ) : (
              <DataTable label="Assets" rows={rows} columns={COLUMNS} idOf={assetReferenceOf} />
            )
          }
        </QueryView>
      </Panel>
    </>
  )
}
