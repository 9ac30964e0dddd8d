import { Table } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { useEffect, useState } from 'react'
import type { Result } from '../data.ts'
import { LogBox, MutedText, QueryView } from './states.tsx'
import { dataUrlOf } from '../connection.ts'

type Kind = 'picture' | 'sound' | 'video' | 'table' | 'text'

const KINDS: readonly (readonly [endings: RegExp, kind: Kind, type: string])[] = [
  [/\.png$/i, 'picture', 'image/png'],
  [/\.jpe?g$/i, 'picture', 'image/jpeg'],
  [/\.gif$/i, 'picture', 'image/gif'],
  [/\.webp$/i, 'picture', 'image/webp'],
  [/\.avif$/i, 'picture', 'image/avif'],
  [/\.svg$/i, 'picture', 'image/svg+xml'],
  [/\.mp3$/i, 'sound', 'audio/mpeg'],
  [/\.(wav|flac|ogg|opus|m4a)$/i, 'sound', 'audio/*'],
  [/\.(mp4|m4v|mov)$/i, 'video', 'video/mp4'],
  [/\.webm$/i, 'video', 'video/webm'],
  [/\.(csv|tsv)$/i, 'table', 'text/plain'],
  [/(^|\/)[^./]+$/, 'text', 'text/plain'],
  [/\.(txt|json|ndjson|jsonl|log|md|xml|html?|ya?ml|py|srt|vtt)$/i, 'text', 'text/plain']
]

/** Preview limits. Media files are fetched whole; text is truncated. */
const MAX_MEDIA_BYTES = 100_000_000
const MAX_TEXT_BYTES = 200_000
const MAX_ROWS = 100
/** A line full of commas would otherwise freeze the page for minutes. */
const MAX_COLUMNS = 200

export function previewKindOf({ name, size }: Result): Kind | undefined {
  const kind = KINDS.find(([endings]) => endings.test(name))?.[1]
  return kind !== 'table' && kind !== 'text' && Number(size) > MAX_MEDIA_BYTES ? undefined : kind
}

/**
 * Previews a result. Results are untrusted, so they are never rendered as documents (XSS): media goes into elements
 * that run no scripts, and everything else is plain text.
 */
export function Preview({ result }: { result: Result }) {
  const kind = previewKindOf(result)
  if (kind === 'table' || kind === 'text') return <TextPreview result={result} isTable={kind === 'table'} />
  if (kind !== undefined) return <MediaPreview result={result} kind={kind} />
  return (
    <MutedText>
      {Number(result.size) > MAX_MEDIA_BYTES ? 'Too large to preview.' : 'No preview for this file type.'}
    </MutedText>
  )
}

function MediaPreview({ result, kind }: { result: Result; kind: Kind }) {
  const [url, setUrl] = useState<string>()
  const file = useQuery({
    queryKey: ['file', result.name, result.sha256],
    staleTime: Infinity,
    gcTime: 60_000,
    queryFn: async ({ signal }) => {
      const response = await fetch(result.link, { signal })
      if (!response.ok) throw new Error(`${result.name} cannot be read`)
      const type = KINDS.find(([endings]) => endings.test(result.name))?.[2] ?? ''
      const blob = new Blob([await response.arrayBuffer()], { type })
      // A data URL has an opaque origin. A blob URL shares the dashboard's, so an SVG opened in its own tab would run
      // scripts as the signed-in user.
      return type === 'image/svg+xml' ? await dataUrlOf(blob, 'the image cannot be read') : blob
    }
  })
  useEffect(() => {
    if (!(file.data instanceof Blob)) return setUrl(file.data)
    const made = URL.createObjectURL(file.data)
    setUrl(made)
    return () => URL.revokeObjectURL(made)
  }, [file.data])
  return (
    <QueryView of={file}>
      {() =>
        kind === 'picture' ? (
          <div className="checkered">
            <img src={url} alt={result.name} className="shown" />
          </div>
        ) : kind === 'sound' ? (
          <audio src={url} controls aria-label={result.name} style={{ width: '100%' }} />
        ) : (
          <video src={url} controls aria-label={result.name} className="shown" />
        )
      }
    </QueryView>
  )
}

/** Reads only the start of a file, which may be gigabytes long. */
async function fetchPrefix(link: string, signal: AbortSignal): Promise<string> {
  const response = await fetch(link, { signal })
  const reader = response.body?.getReader()
  const decoder = new TextDecoder()
  let text = ''
  let size = 0
  while (reader !== undefined && size < MAX_TEXT_BYTES) {
    const { done, value } = await reader.read()
    if (done) return text
    size += value.length
    text += decoder.decode(value, { stream: true })
  }
  await reader?.cancel()
  return text.slice(0, MAX_TEXT_BYTES)
}

function TextPreview({ result, isTable }: { result: Result; isTable: boolean }) {
  const text = useQuery({
    queryKey: ['text', result.name, result.sha256],
    staleTime: Infinity,
    queryFn: async ({ signal }) => await fetchPrefix(result.link, signal)
  })
  return (
    <QueryView of={text}>
      {data =>
        isTable ? (
          <TablePreview text={data} isTabs={/\.tsv$/i.test(result.name)} />
        ) : (
          <LogBox label={result.name}>{/\.json$/i.test(result.name) ? indented(data) : data}</LogBox>
        )
      }
    </QueryView>
  )
}

function indented(text: string): string {
  try {
    const wide = JSON.stringify(JSON.parse(text), null, 2)
    // Indenting deeply nested JSON can expand it thousands of times.
    return wide.length > 10 * MAX_TEXT_BYTES ? text : wide
  } catch {
    // Truncated or invalid JSON.
    return text
  }
}

function TablePreview({ text, isTabs }: { text: string; isTabs: boolean }) {
  const whole = cells(text, isTabs ? '\t' : ',', MAX_ROWS + 1)
  const [head = [], ...body] = whole.map(row => row.slice(0, MAX_COLUMNS))
  return (
    <>
      <div className="log" style={{ padding: 0 }} tabIndex={0} role="region" aria-label="Beginning of the table">
        <Table stickyHeader striped withColumnBorders fz="xs" data={{ head, body }} />
      </div>
      {whole.some(row => row.length > MAX_COLUMNS) && (
        <MutedText mt="xs">Only the first {MAX_COLUMNS} columns are shown.</MutedText>
      )}
    </>
  )
}

/** Parses the first rows of CSV. Quoted cells may contain delimiters, quotes and newlines. */
export function cells(text: string, delimiter: string, maxRows: number): readonly (readonly string[])[] {
  const rows: string[][] = []
  const pattern = new RegExp(`(?:"((?:[^"]|"")*)"|([^"${delimiter}\r\n]*))(${delimiter}|\r?\n|$)`, 'gy')
  let row: string[] = []
  for (const [whole, quoted, plain = '', end] of text.matchAll(pattern)) {
    if (whole === '' && row.length === 0) break
    row.push(quoted === undefined ? plain : quoted.replaceAll('""', '"'))
    if (end === delimiter) continue
    rows.push(row)
    row = []
    if (rows.length >= maxRows || end === '') break
  }
  return rows
}
