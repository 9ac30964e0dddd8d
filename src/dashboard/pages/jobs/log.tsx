import { Button, Group, TextInput } from '@mantine/core'
import { Download } from 'lucide-react'
import { useEffect, useRef, useState } from 'react'
import { useInputState } from '@mantine/hooks'
import type { LogLine } from '../../../coordinator/io/job-logs.ts'
import { lines, saveBlob } from '../../connection.ts'
import type { ListedJob } from '../../data.ts'
import { showError } from '../../parts/act.ts'
import { FailureNotice, LogBox, MutedText } from '../../parts/states.tsx'
import { count, hasEnded, shortId } from '../../format.ts'
import { logText } from './log-text.ts'
import { taskNoun } from './profile.ts'

/** Only the newest lines are shown; the download is complete. */
const MAX_LINES = 2000

export function LogViewer({ job, chunk }: { job: ListedJob; chunk?: number }) {
  const [log, setLog] = useState<readonly LogLine[]>([])
  const [error, setError] = useState<unknown>()
  const [wanted, setWanted] = useInputState('')
  const box = useRef<HTMLPreElement>(null)
  const follow = !hasEnded(job)
  useEffect(() => {
    const reading = new AbortController()
    setLog([])
    void readInto(setLog, logPath(job.id, chunk, follow), reading.signal).catch((caught: unknown) => {
      if (!reading.signal.aborted) setError(caught)
    })
    return () => reading.abort()
  }, [job.id, chunk, follow])
  const shown = wanted === '' ? log : log.filter(({ text }) => text.toLowerCase().includes(wanted.toLowerCase()))
  useEffect(() => {
    // Follow new lines unless the user has scrolled up.
    const { current } = box
    if (current !== null && current.scrollHeight - current.scrollTop - current.clientHeight < 80)
      current.scrollTop = current.scrollHeight
  }, [shown])
  if (error !== undefined) return <FailureNotice error={error} />
  return (
    <>
      <Group mb="sm" justify="flex-end">
        {chunk === undefined && (
          <TextInput
            flex={1}
            size="sm"
            placeholder="Find in the log"
            aria-label="Find in the log"
            value={wanted}
            onChange={setWanted}
          />
        )}
        {log.length > 0 && <DownloadButton job={job} chunk={chunk} />}
      </Group>
      {log.length === MAX_LINES && (
        <MutedText mb="xs">
          Only the last {count(MAX_LINES)} entries are shown and searched. The download has all.
        </MutedText>
      )}
      {shown.length === 0 ? (
        <MutedText>
          {log.length > 0 ? 'No matching lines.' : follow ? 'Nothing was printed yet.' : 'Nothing was printed.'}
        </MutedText>
      ) : (
        <LogBox label="Log" ref={box}>
          {shown.map(({ text, chunk: from }, i) => (
            <span key={i}>
              {chunk === undefined && <span className="from">{originOf(from)} </span>}
              {text.replace(/\n$/, '')}
              {'\n'}
            </span>
          ))}
        </LogBox>
      )}
    </>
  )
}

function DownloadButton({ job, chunk }: { job: ListedJob; chunk: number | undefined }) {
  const [isLoading, setLoading] = useState(false)
  const download = async (): Promise<void> => {
    setLoading(true)
    try {
      const pieces = lines<LogLine>(logPath(job.id, chunk, false), new AbortController().signal)
      const parts: string[] = []
      for await (const text of logText(pieces, taskNoun(job).toLowerCase())) parts.push(text)
      saveBlob(new Blob(parts), `${shortId(job.id)}${chunk === undefined ? '' : `-${chunk}`}.log`)
    } catch (error) {
      showError(error)
    }
    setLoading(false)
  }
  return (
    <Button variant="default" leftSection={<Download size={14} />} loading={isLoading} onClick={() => void download()}>
      Download log
    </Button>
  )
}

const originOf = (chunk: number): string => (chunk === -1 ? 'partitioner' : chunk === -2 ? 'assembler' : count(chunk))

function logPath(id: string, chunk: number | undefined, follow: boolean): string {
  const query = new URLSearchParams({
    ...(chunk === undefined ? {} : { chunk: String(chunk) }),
    ...(follow ? { follow: 'true' } : {})
  })
  return `/v1/computing/jobs/${id}/logs?${query.toString()}`
}

/** Appends lines in batches, since an app may print thousands per second. */
async function readInto(
  setLog: (change: (before: readonly LogLine[]) => readonly LogLine[]) => void,
  path: string,
  signal: AbortSignal
): Promise<void> {
  let fresh: LogLine[] = []
  const show = (): void => {
    const group = fresh
    fresh = []
    if (group.length > 0 && !signal.aborted) setLog(before => [...before, ...group].slice(-MAX_LINES))
  }
  const showing = setInterval(show, 150)
  try {
    for await (const line of lines<LogLine>(path, signal)) fresh.push(line)
  } finally {
    clearInterval(showing)
    show()
  }
}
