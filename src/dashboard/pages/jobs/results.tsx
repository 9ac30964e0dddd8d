import { Anchor, Button, Group, Stack, Text } from '@mantine/core'
import { Download, FolderDown, PackageOpen } from 'lucide-react'
import { useState } from 'react'
import { type ListedJob, type Result, useApiQuery } from '../../data.ts'
import { previewKindOf, Preview } from '../../parts/preview.tsx'
import { DataTable } from '../../parts/data-table.tsx'
import { QueryView, Empty, MutedText, sentence } from '../../parts/states.tsx'
import { bytes, countOf, hasEnded, stateOf } from '../../format.ts'
import { type PartialResult, rangesText } from '../../../model/partial-result.ts'
import { act } from '../../parts/act.ts'

export function ResultsPanel({ job }: { job: ListedJob }) {
  const isDone = stateOf(job) === 'COMPLETED'
  const results = useApiQuery<Output>(isDone ? `/v1/computing/jobs/${job.id}/results` : undefined)
  if (!isDone && (job.run?.chunks.done ?? 0) > 0) return <PartialResults job={job} />
  if (!isDone)
    return (
      <Empty icon={<PackageOpen />} title={hasEnded(job) ? 'There is no result' : 'No result yet'}>
        {hasEnded(job)
          ? sentence(job.errorMessage || 'the job was stopped')
          : 'It appears here when all chunks are done and assembled.'}
      </Empty>
    )
  return <QueryView of={results}>{output => <Files {...output} />}</QueryView>
}

interface Output {
  readonly results: readonly Result[]
  /** URL of a zip archive of all files */
  readonly archive?: string
}

/** Assembling takes time, so it waits for a click. */
function PartialResults({ job }: { job: ListedJob }) {
  const [partial, setPartial] = useState<Output & Omit<PartialResult, 'files'>>()
  const [isLoading, setIsLoading] = useState(false)
  const load = async (): Promise<void> => {
    setIsLoading(true)
    setPartial(await act<typeof partial>('POST', `/v1/computing/jobs/${job.id}/partial-results`, ''))
    setIsLoading(false)
  }
  const { missing = [], warnings = [] } = partial ?? {}
  return (
    <Stack>
      <Group justify="space-between">
        <MutedText>
          {missing.length === 0 ? 'The job has no complete result.' : `Missing chunks: ${rangesText(missing)}.`}{' '}
          {warnings.map(sentence).join(' ')}
        </MutedText>
        <Button size="xs" variant="default" loading={isLoading} onClick={() => void load()}>
          Get what is finished
        </Button>
      </Group>
      {partial !== undefined && <Files key={partial.chunks.done} results={partial.results} />}
    </Stack>
  )
}

function Files({ results: files, archive }: Output) {
  const [name, setName] = useState<string>()
  const shown =
    files.find(file => file.name === name) ?? files.find(file => previewKindOf(file) !== undefined) ?? files[0]
  if (shown === undefined)
    return <Empty title="The result is empty">The app wrote no files, or they were sent elsewhere.</Empty>
  return (
    <Stack>
      <Group justify="space-between">
        <Text fw={550} style={{ overflowWrap: 'anywhere' }}>
          {shown.name}{' '}
          <Text span c="dimmed" size="sm">
            {bytes(Number(shown.size))}
          </Text>
        </Text>
        <Button component="a" href={shown.link} download size="xs" leftSection={<Download size={14} />}>
          Download
        </Button>
      </Group>
      <Preview key={shown.name} result={shown} />
      {files.length > 1 && (
        <>
          <Group justify="space-between">
            <MutedText>
              {countOf(files.length, 'file')}, {bytes(files.reduce((sum, { size }) => sum + Number(size), 0))}
            </MutedText>
            {archive !== undefined && (
              <Button
                component="a"
                href={archive}
                download
                size="xs"
                variant="default"
                leftSection={<FolderDown size={14} />}
              >
                Download all
              </Button>
            )}
          </Group>
          <DataTable
            label="Files"
            rows={files}
            idOf={file => file.name}
            onOpen={file => setName(file.name)}
            columns={[
              {
                title: 'File',
                show: file => (
                  <Anchor
                    component="button"
                    type="button"
                    size="sm"
                    ta="left"
                    fw={file === shown ? 600 : undefined}
                    onClick={() => setName(file.name)}
                  >
                    {file.name}
                  </Anchor>
                )
              },
              { title: 'Size', isNumber: true, show: file => bytes(Number(file.size)) },
              {
                title: 'Download',
                isNumber: true,
                isExtra: true,
                show: file => (
                  <Anchor href={file.link} download size="sm" aria-label={`Download ${file.name}`}>
                    Download
                  </Anchor>
                )
              }
            ]}
          />
        </>
      )}
    </Stack>
  )
}
