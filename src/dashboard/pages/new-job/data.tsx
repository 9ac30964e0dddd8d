import { Progress, SegmentedControl, Select, Stack, Text, TextInput } from '@mantine/core'
import { useDebouncedValue } from '@mantine/hooks'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { locationOf } from '../../../model/address.ts'
import { requestApi } from '../../connection.ts'
import { useApiQuery } from '../../data.ts'
import { DropFiles } from '../../parts/drop-files.tsx'
import { FailureNotice, MutedText } from '../../parts/states.tsx'
import { bytes, countOf } from '../../format.ts'
import { type Draft, isAddress, movedTo } from './draft.ts'
import type { SentFiles } from './sent-files.ts'

interface DataProps {
  readonly draft: Pick<Draft, 'address' | 'secret'>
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
    <DropFiles files={input.files} onChange={onFiles} label="Drop the input here" />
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
