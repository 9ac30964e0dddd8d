import { useDebouncedValue } from '@mantine/hooks'
import { useQuery } from '@tanstack/react-query'
import { requestApi, sendFile } from '../../connection.ts'
import type { ListedJob } from '../../data.ts'
import { programsOf } from './programs.ts'

/** Name of the app generated for a typed command. */
const NAME = 'filter-command'
/** Its name in the jobs of earlier releases. */
const FORMER_NAME = 'command'

/** Debounce delay before a command is pushed. */
const DEBOUNCE_MS = 600

/** Runs the command as a stdin-to-stdout filter. Files left in its working directory are results too. */
const scriptOf = (command: string): string => `cd "$TASK_RESULTS_DIR" || exit 1
(
${command}
) <"$TASK_DIR/data.bin" >result.txt
code=$?
[ -s result.txt ] || [ "$(ls | wc -l)" -eq 1 ] || rm result.txt
exit $code
`

/** Pushes a command as an unregistered app, and returns its hash reference. */
export async function pushCommand(command: string, signal: AbortSignal): Promise<string> {
  const script = new File([scriptOf(command)], 'main.sh')
  const { sha256, size } = await sendFile(script, () => undefined, signal)
  const manifest = {
    name: NAME,
    version: '1.0',
    type: 'app',
    description: command.slice(0, 4096),
    entrypoint: 'main.sh',
    platform: 'host',
    platform_config: { programs: programsOf(command) },
    device_requirements: {},
    determinism: 'none'
  }
  const files = [{ path: 'main.sh', sha256, size }]
  const { hash } = await requestApi<{ hash: string }>(
    'POST',
    '/v1/dev/blocks',
    { manifest, files, register: false },
    signal
  )
  return `sha256:${hash}`
}

/** The app for the command being typed, debounced. */
export function useCommandApp(command: string): { readonly app: string; readonly error: unknown } {
  const [settled] = useDebouncedValue(command.trim(), DEBOUNCE_MS)
  const pushed = useQuery({
    queryKey: ['command', settled],
    enabled: settled !== '',
    staleTime: Infinity,
    retry: false,
    queryFn: async ({ signal }) => await pushCommand(settled, signal)
  })
  return { app: settled === command.trim() ? (pushed.data ?? '') : '', error: pushed.error ?? undefined }
}

/**
 * The command of a job created from one, stored as its description. Only the owner's jobs without a template qualify,
 * so that another user's text never becomes a command.
 */
export function commandOfJob({ description, run, appId, templateId, templateInfo }: ListedJob): string | undefined {
  if (templateInfo.owner !== 'local' || templateId !== '' || description === '') return undefined
  const isCommand =
    run === null ? appId.startsWith('sha256:') : [NAME, FORMER_NAME].some(name => run.app.startsWith(`${name}@`))
  return isCommand ? description : undefined
}
