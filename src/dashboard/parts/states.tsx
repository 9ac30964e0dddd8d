import { Button, Group, Loader, Stack, Text, type TextProps } from '@mantine/core'
import { Ban, CloudOff, TriangleAlert } from 'lucide-react'
import { Component, type ComponentProps, type ReactNode } from 'react'
import type { UseQueryResult } from '@tanstack/react-query'
import { memory, type Tone } from '../format.ts'
import { isNodeUnreachable, hasCode, ApiRequestError } from '../connection.ts'

export const MutedText = (props: TextProps & { readonly role?: string; readonly children: ReactNode }) => (
  <Text size="sm" c="dimmed" {...props} />
)

/** Preformatted text, which a keyboard can scroll. */
export const LogBox = ({ label, ...pre }: ComponentProps<'pre'> & { readonly label: string }) => (
  <pre className="log" tabIndex={0} aria-label={label} {...pre} />
)

export function Empty({ icon, title, children }: { icon?: ReactNode; title: string; children?: ReactNode }) {
  return (
    <Stack align="center" gap={6} py={40} ta="center">
      <Text c="dimmed" component="span" aria-hidden>
        {icon}
      </Text>
      <Text fw={600} size="lg">
        {title}
      </Text>
      <Text c="dimmed" size="sm" maw={460} component="div" className="prose">
        {children}
      </Text>
    </Stack>
  )
}

export function FailureNotice({ error, onRetry }: { error: unknown; onRetry?: () => void }) {
  const { message, remedy, code } =
    error instanceof ApiRequestError ? error : { message: String(error), remedy: undefined, code: undefined }
  const isForbidden = hasCode(error, 'NS_E_FORBIDDEN')
  const Icon = isNodeUnreachable(error) ? CloudOff : isForbidden ? Ban : TriangleAlert
  return (
    <Group role="alert" align="flex-start" wrap="nowrap" gap="sm" py="xs">
      <Text c={isForbidden || isNodeUnreachable(error) ? 'dimmed' : 'var(--bad)'} component="span" mt={2} aria-hidden>
        <Icon size={19} />
      </Text>
      <div>
        <Text fw={550}>{isForbidden ? 'Access denied' : sentence(message)}</Text>
        <MutedText>
          {isForbidden ? 'Ask an administrator of this coordinator.' : remedy && sentence(remedy)}
          {code !== undefined && ` (${code})`}
        </MutedText>
        {onRetry && !isForbidden && (
          <Button size="xs" variant="default" mt="xs" onClick={onRetry}>
            Try again
          </Button>
        )}
      </div>
    </Group>
  )
}

/** Catches render errors, such as a lazy import that fails after the node was upgraded. */
export class ErrorBoundary extends Component<{ readonly children: ReactNode }> {
  override state: { readonly error?: unknown } = {}

  static getDerivedStateFromError(error: unknown): { readonly error: unknown } {
    return { error }
  }

  override render(): ReactNode {
    if (!('error' in this.state)) return this.props.children
    return (
      <FailureNotice
        error={new ApiRequestError('this page could not be shown', 'NS_E_INTERNAL', remedyOf(String(this.state.error)))}
        onRetry={() => location.reload()}
      />
    )
  }
}

const remedyOf = (error: string): string =>
  error.includes('import') ? 'its scripts failed to load: try again in a moment' : error

export function Notice({ tone, title, children }: { tone: Tone; title?: string; children?: ReactNode }) {
  return (
    <div className="notice" data-tone={tone} role="status">
      {title !== undefined && <strong>{title}</strong>}
      {children !== undefined && <div>{children}</div>}
    </div>
  )
}

export function LoadingIndicator() {
  return (
    <Group justify="center" py={40} role="status" aria-label="Loading">
      <Loader size="sm" type="dots" />
    </Group>
  )
}

export function QueryView<T>({ of, children }: { of: UseQueryResult<T>; children: (data: T) => ReactNode }) {
  if (of.data !== undefined) return <>{children(of.data)}</>
  return of.error === null ? <LoadingIndicator /> : <FailureNotice error={of.error} onRetry={() => void of.refetch()} />
}

/** Turns a CLI-style message into a capitalized sentence. */
export function sentence(text: string): string {
  // Strip codes and CLI hints; the dashboard has buttons instead.
  const plain = text
    .replaceAll(/\b[A-Z]+_[A-Z_]+: /g, '')
    .replace(/, until "nightshift node resume".*$/, '')
    .replace(/; (to [\w ]+: nightshift job (update|retry)|"nightshift job resume) .*$/, '')
    .replaceAll(/\b(\d+) MiB\b/g, (_, mebibytes) => memory(Number(mebibytes)))
  const begun = plain.slice(0, 1).toUpperCase() + plain.slice(1)
  return /[.!?]$/.test(begun) ? begun : `${begun}.`
}
