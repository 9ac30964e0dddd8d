import { useDebouncedValue } from '@mantine/hooks'
import { useQuery } from '@tanstack/react-query'
import { ask, sendFile } from '../../connection.ts'
import type { ListedJob } from '../../data.ts'
import { programsOf } from './programs.ts'

/** How the app of a typed command is called in lists. */
const NAME = 'command'

/** Time without a change before a command becomes an app, milliseconds. */
const SETTLED_MS = 600

/** Runs the command as in a pipe. What it leaves in its folder is a result too. */
const scriptOf = (command: string): string => `cd "$TASK_RESULTS_DIR" || exit 1
(
${command}
) <"$TASK_DIR/data.bin" >result.txt
code=$?
[ -s result.txt ] || [ "$(ls | wc -l)" -eq 1 ] || rm result.txt
exit $code
`

/** Makes an app of a command, under no name that others see. Returns what jobs call it. */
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
  const { hash } = await ask<{ hash: string }>('POST', '/v1/dev/blocks', { manifest, files, register: false }, signal)
  return `sha256:${hash}`
}

/** The app of a command that is being typed, once the typing rests. */
export function useCommandApp(command: string): { readonly app: string; readonly error: unknown } {
  const [settled] = useDebouncedValue(command.trim(), SETTLED_MS)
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
 * The command of a job that was made from one; it is kept as the job's description. Only the owner makes such jobs, and
 * from no template: what others have put there must not become a command.
 */
export const commandOfJob = ({
  description,
  run,
  appId,
  templateId,
  templateInfo
}: Pick<ListedJob, 'description' | 'appId' | 'templateId' | 'templateInfo'> & {
  readonly run: { readonly app: string } | null
}): string | undefined =>
  templateInfo.owner === 'local' &&
  templateId === '' &&
  ((run?.app ?? '').startsWith(`${NAME}@`) || (run === null && appId.startsWith('sha256:')))
    ? description
    : undefined
