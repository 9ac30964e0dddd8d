import { Anchor, Checkbox, Progress, SegmentedControl, Select, Stack, Text, TextInput } from '@mantine/core'
import { useDebouncedValue } from '@mantine/hooks'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { locationOf } from '../../../model/address.ts'
import { requestApi } from '../../connection.ts'
import { useApiQuery } from '../../data.ts'
import { DropFiles } from '../../parts/drop-files.tsx'
import { FailureNotice, MutedText, Notice } from '../../parts/states.tsx'
import { bytes, countOf } from '../../format.ts'
import { type Draft, isAddress, isBucketAddress, movedTo } from './draft.ts'
import type { SentFiles } from './sent-files.ts'

interface DataProps {
  readonly draft: Pick<Draft, 'address' | 'secret' | 'inputFrom'>
  readonly input: SentFiles
  readonly onFiles: (files: readonly File[]) => void
  readonly onAddress: (change: Partial<Pick<Draft, 'address' | 'secret'>>) => void
}

/** Job input: uploaded files, or a URL that the coordinator fetches. */
export function DataInput({ draft, input, onFiles, onAddress }: DataProps) {
  const [chosen, setChosen] = useState<string>()
  const isRemoteSource = chosen === 'elsewhere' || draft.address !== ''
  return (
    <Stack gap="md">
      <SegmentedControl
        aria-label="Data source"
        value={isRemoteSource ? 'elsewhere' : 'here'}
        onChange={value => {
          setChosen(value)
          onFiles([])
          onAddress({ address: '', secret: '' })
        }}
        data={[
          { value: 'here', label: 'Upload files' },
          { value: 'elsewhere', label: 'Bucket or URL' }
        ]}
      />
      {draft.inputFrom !== undefined && !isRemoteSource && input.files.length === 0 && (
        <MutedText>Unless you choose other data, the input is the output of job {draft.inputFrom}.</MutedText>
      )}
      {isRemoteSource ? (
        <RemoteInput {...draft} onChange={onAddress} />
      ) : (
        <UploadInput input={input} onFiles={onFiles} />
      )}
    </Stack>
  )
}

const UploadInput = ({ input, onFiles }: Pick<DataProps, 'input' | 'onFiles'>) => (
  <>
    {input.lost.length > 0 && (
      <Notice tone="waiting" title="Choose the input again">
        The coordinator no longer has{' '}
        {input.lost.length === 1 ? input.lost[0]?.name : countOf(input.lost.length, 'file')}, because it deletes the
        input of a completed job.{' '}
        <Anchor component="button" type="button" fz="inherit" underline="always" onClick={() => onFiles([])}>
          Go on without input
        </Anchor>
      </Notice>
    )}
    <DropFiles files={input.files} onChange={onFiles} />
    {input.isSending && (
      <div>
        <Progress value={(input.bytes / Math.max(1, input.total)) * 100} aria-label="Upload" />
        <Text size="xs" c="dimmed" mt={4}>
          {bytes(input.bytes)} of {bytes(input.total)} sent
        </Text>
      </div>
    )}
    {input.error !== undefined && <FailureNotice error={input.error} />}
  </>
)

type RemoteInputProps = DataProps['draft'] & { readonly onChange: DataProps['onAddress'] }

function RemoteInput({ address, secret, onChange }: RemoteInputProps) {
  const secrets = useApiQuery<{ secrets: readonly { readonly id: string }[] }>('/v1/auth/secrets')
  const ids = [...new Set((secrets.data?.secrets ?? []).map(({ id }) => id))]
  return (
    <>
      <TextInput
        label="URL"
        description="A file, a directory that ends with /, or a pattern such as s3://bucket/logs/*.gz"
        placeholder="s3://, gs://, az:// or https://"
        error={address === '' || isAddress(address) ? undefined : 'Must start with s3://, gs://, az:// or https://'}
        value={address}
        onChange={event => onChange(movedTo(event.currentTarget.value.trim(), { address, secret }))}
      />
      {ids.length > 0 && (
        <Select
          label="Secret"
          description="From the Keys page. Enter the URL first; leave empty for public data"
          clearable
          data={ids}
          value={secret === '' ? null : secret}
          onChange={id => onChange({ secret: id ?? '' })}
        />
      )}
      {isAddress(address) && <SourceProbe address={address} secret={secret} />}
    </>
  )
}

interface OutputProps {
  readonly draft: Pick<Draft, 'destination' | 'config'>
  readonly onChange: (change: Partial<Draft>) => void
}

/** Where the output of a job with a bucket input goes. */
export function BucketOutput({ draft: { destination = '', config }, onChange }: OutputProps) {
  const { direct, ...others } = config
  const isValid = isBucketAddress(destination)
  return (
    <Stack gap="md" mt="md">
      <TextInput
        label="Output URL"
        description="A directory in a bucket, written with the same secret. Leave empty to keep the output here"
        placeholder="s3://, gs:// or az://"
        error={destination === '' || isValid ? undefined : 'Must start with s3://, gs:// or az://'}
        value={destination}
        onChange={event => onChange({ destination: event.currentTarget.value.trim() })}
      />
      <Checkbox
        label="Leave the data in its buckets"
        description="For a job larger than this coordinator's disk. Results wait in .nightshift-staging/ there"
        disabled={!isValid}
        checked={isValid && direct === true}
        onChange={event => onChange({ config: event.currentTarget.checked ? { ...others, direct: true } : others })}
      />
      <Checkbox
        label="Name each result after its input"
        description="2026/oslo.wav gives 2026/oslo.txt"
        checked={config['nameByInput'] === true}
        onChange={event => onChange({ config: { ...config, nameByInput: event.currentTarget.checked } })}
      />
    </Stack>
  )
}

const DEBOUNCE_MS = 700

/** Probes the data source, so that a wrong URL is reported before the job starts. */
function SourceProbe({ address, secret }: DataProps['draft']) {
  const [[settled = '', key = '']] = useDebouncedValue([address, secret], DEBOUNCE_MS)
  const found = useQuery({
    queryKey: ['source', settled, key],
    retry: false,
    queryFn: async ({ signal }) =>
      await requestApi<{
        readonly size: string
        readonly filename: string
        readonly properties: { readonly files: string }
      }>(
        'POST',
        '/v1/computing/datasource/test',
        { dataSource: locationOf(settled, key === '' ? undefined : key) },
        signal
      )
  })
  if (found.error !== null) return <FailureNotice error={found.error} />
  return (
    <MutedText role="status">
      {found.data === undefined
        ? 'Checking …'
        : `${countOf(Number(found.data.properties.files), 'file')} with ${bytes(Number(found.data.size))}, ` +
          `the first is ${found.data.filename}`}
    </MutedText>
  )
}
