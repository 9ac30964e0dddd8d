import { Button, Group, TextInput } from '@mantine/core'
import { Download } from 'lucide-react'
import { useEffect, useRef, useState } from 'react'
import { useInputState } from '@mantine/hooks'
import type { LogLine } from '../../../coordinator/io/job-logs.ts'
import { ApiRequestError, isNodeUnreachable, lines, saveBlob } from '../../connection.ts'
import type { ListedJob } from '../../data.ts'
import { showError } from '../../parts/act.ts'
import { FailureNotice, LogBox, MutedText } from '../../parts/states.tsx'
import { count, hasEnded, shortId } from '../../format.ts'
import { logText } from './log-text.ts'
import { taskNoun } from './profile.ts'

/** Only the newest lines are shown; the download is complete. */
const MAX_LINES = 2000
const RETRY_MS = 1500

export function LogViewer({ job, chunk }: { job: ListedJob; chunk?: number }) {
  const [log, setLog] = useState<readonly LogLine[]>([])
  const [error, setError] = useState<unknown>()
  const [attempt, setAttempt] = useState(0)
  const [wanted, setWanted] = useInputState('')
  const box = useRef<HTMLPreElement>(null)
  const follow = !hasEnded(job)
  useEffect(() => {
    const reading = new AbortController()
    let retry: ReturnType<typeof setTimeout> | undefined
    // A node that stops may end the stream without an error.
    const readAgain = (): void => {
      if (!reading.signal.aborted) retry = setTimeout(() => setAttempt(attempt + 1), RETRY_MS)
    }
    void readInto(setLog, logPath(job.id, chunk, follow), reading.signal).then(
      () => follow && readAgain(),
      (caught: unknown) => {
        if (caught instanceof ApiRequestError && !isNodeUnreachable(caught)) setError(caught)
        else readAgain()
      }
    )
    return () => {
      reading.abort()
      clearTimeout(retry)
    }
  }, [job.id, chunk, follow, attempt])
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

/** Reads the log from its start, and shows it in batches, since an app may print thousands of lines per second. */
async function readInto(setLog: (log: readonly LogLine[]) => void, path: string, signal: AbortSignal): Promise<void> {
  let shown: readonly LogLine[] = []
  const fresh: LogLine[] = []
  const show = (): void => {
    if (fresh.length === 0 || signal.aborted) return
    shown = [...shown, ...fresh.splice(0)].slice(-MAX_LINES)
    setLog(shown)
  }
  const showing = setInterval(show, 150)
  try {
    for await (const line of lines<LogLine>(path, signal)) fresh.push(line)
  } finally {
    clearInterval(showing)
    show()
  }
}
