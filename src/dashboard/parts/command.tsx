import { ActionIcon, Button, CopyButton, Group, Popover, Stack, Tooltip } from '@mantine/core'
import { Check, Copy, SquareTerminal } from 'lucide-react'
import { MutedText } from './states.tsx'

export function Command({ text, label }: { text: string; label?: string }) {
  return (
    <div>
      {label !== undefined && <MutedText mb={4}>{label}</MutedText>}
      <Group wrap="nowrap" gap={6} align="flex-start">
        <pre className="log" style={{ flex: 1, padding: '8px 12px' }} tabIndex={0}>
          {text}
        </pre>
        <CopyButton value={text} timeout={1500}>
          {({ copied, copy }) => (
            <Tooltip label={copied ? 'Copied' : 'Copy'}>
              <ActionIcon variant="default" size="lg" onClick={copy} aria-label={copied ? 'Copied' : `Copy: ${text}`}>
                {copied ? <Check size={16} /> : <Copy size={16} />}
              </ActionIcon>
            </Tooltip>
          )}
        </CopyButton>
      </Group>
    </div>
  )
}

/** A popover with the current page's CLI equivalents. */
export function AsCommands({ commands }: { commands: Readonly<Record<string, string>> }) {
  return (
    <Popover position="bottom-end" width="min(430px, calc(100vw - 24px))" shadow="md" trapFocus withinPortal>
      <Popover.Target>
        <Button variant="default" size="sm" leftSection={<SquareTerminal size={16} />} className="short-on-phones">
          Commands
        </Button>
      </Popover.Target>
      <Popover.Dropdown aria-label="CLI equivalents">
        <Stack gap="sm">
          {Object.entries(commands).map(([label, text]) => (
            <Command key={label} label={label} text={text} />
          ))}
        </Stack>
      </Popover.Dropdown>
    </Popover>
  )
}
