import { Button, Checkbox, Code, Group, Stack, Text, Textarea, TextInput } from '@mantine/core'
import { Play } from 'lucide-react'
import { useEffect, useRef, useState } from 'react'
import type { MapLine } from '../../api/routes/map.ts'
import type { MapParameters } from '../../model/map.ts'
import { counted } from '../../model/labels.ts'
import { lines, ApiRequestError } from '../connection.ts'
import { PageHead, Panel } from '../parts/shell.tsx'
import { FailureNotice, MutedText } from '../parts/states.tsx'
import { Form } from '../parts/form.tsx'
import { quoted } from '../../model/shell-word.ts'

const MAX_OUTPUT_CHARS = 100_000
const MONOSPACE = { input: { fontFamily: 'var(--mantine-font-family-monospace)' } }

interface Run {
  readonly isRunning: boolean
  readonly ended: number
  /** tail of the commands' output */
  readonly output: string
  readonly status: readonly string[]
  readonly error?: unknown
}

const IDLE: Run = { isRunning: false, ended: 0, output: '', status: [] }

function withLine(run: Run, line: MapLine): Run {
  if ('error' in line)
    return { ...run, error: new ApiRequestError(line.error.message, line.error.code, line.error.remedy) }
  if ('waiting' in line) return { ...run, status: [line.waiting ?? 'Running'] }
  if ('summary' in line) {
    const { succeeded, skipped, total, filesWritten, notices } = line.summary
    return {
      ...run,
      status: [`${succeeded + skipped} of ${total} done, ${counted(filesWritten, 'file')} written`, ...notices]
    }
  }
  const { stdout, stderr, exitCode, command, problem = `exit code ${exitCode}` } = line.result
  const output = run.output + stdout + stderr + (exitCode === 0 ? '' : `${command}: ${problem}\n`)
  const ended = run.ended + 1
  return { ...run, ended, output: output.slice(-MAX_OUTPUT_CHARS), status: [`${counted(ended, 'command')} ended`] }
}

/** `nightshift map` in a directory of the coordinator's machine. */
export function MapPage() {
  const [form, setForm] = useState({ cwd: '', files: '', command: '', overwrite: false, resume: false })
  const [run, setRun] = useState(IDLE)
  const stop = useRef<AbortController>(undefined)
  useEffect(() => () => stop.current?.abort(), [])
  const { cwd, files, command, overwrite, resume } = form
  const body: MapParameters = { cwd, command, files: [files], overwrite, resume: resume ? 'succeeded' : undefined }
  const start = async (): Promise<void> => {
    const { signal } = (stop.current = new AbortController())
    setRun({ ...IDLE, isRunning: true, status: ['Running'] })
    try {
      for await (const line of lines<MapLine>('/v1/computing/map', signal, body)) setRun(last => withLine(last, line))
    } catch (error) {
      setRun(last => (signal.aborted ? { ...last, status: ['Stopped'] } : { ...last, error }))
    }
    setRun(last => ({ ...last, isRunning: false }))
  }
  const field = (name: 'cwd' | 'files' | 'command') => ({
    required: true,
    styles: MONOSPACE,
    value: form[name],
    onChange: (event: { currentTarget: { value: string } }) => setForm({ ...form, [name]: event.currentTarget.value })
  })
  const flag = (name: 'overwrite' | 'resume') => ({
    checked: form[name],
    onChange: () => setForm({ ...form, [name]: !form[name] })
  })
  const words = [...(overwrite ? ['--overwrite'] : []), ...(resume ? ['--resume-failed'] : []), files, '--', command]
  const line = `cd ${quoted(cwd)} && nightshift map ${words.map(quoted).join(' ')}`
  return (
    <>
      <PageHead title="A command for each file" commands={{ 'As a command': line, 'As JSON': JSON.stringify(body) }} />
      <Form onSend={start}>
        <Stack gap="lg">
          <Panel title="What to run">
            <Stack gap="md">
              <TextInput
                label="Directory"
                description="An absolute path on the coordinator's machine"
                {...field('cwd')}
              />
              <TextInput label="Files" placeholder="photos/*.jpg" {...field('files')} />
              <Textarea
                label="Command"
                description="{} is the file, {.} the file without its extension, {/} without its directory"
                placeholder="convert {} -resize 800 {.}.webp"
                autosize
                minRows={2}
                {...field('command')}
              />
              <Checkbox label="Skip what has succeeded before" {...flag('resume')} />
              <Checkbox label="Replace files without keeping them as .old" {...flag('overwrite')} />
              <Group>
                <Button type="submit" leftSection={<Play size={16} />} loading={run.isRunning}>
                  Start
                </Button>
                <Button variant="default" disabled={!run.isRunning} onClick={() => stop.current?.abort()}>
                  Stop
                </Button>
              </Group>
            </Stack>
          </Panel>
          <Panel title="Output">
            <Stack gap="sm">
              <MutedText>Leaving this page stops the run. Finished commands keep their results.</MutedText>
              {run.error === undefined ? (
                run.status.map(text => <Text key={text}>{text}</Text>)
              ) : (
                <FailureNotice error={run.error} />
              )}
              {run.output !== '' && <Code block>{run.output}</Code>}
            </Stack>
          </Panel>
        </Stack>
      </Form>
    </>
  )
}
