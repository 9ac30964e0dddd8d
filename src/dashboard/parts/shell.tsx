import {
  ActionIcon,
  AppShell,
  Box,
  Burger,
  Button,
  Group,
  Stack,
  Text,
  Title,
  Tooltip,
  useMantineColorScheme
} from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import { Globe, type LucideIcon, LogOut, MoonStar, Sun } from 'lucide-react'
import { type ReactNode, useEffect } from 'react'
import { Link, useLocation } from 'wouter'
import iconUrl from '../icon.svg'
import { forgetTicket, prepareForRestart, role, signOut } from '../connection.ts'
import { refresh } from '../data.ts'
import { AsCommands } from './command.tsx'
import { ErrorBoundary, Notice, MutedText } from './states.tsx'
import { DataTable, type DataTableProps } from './data-table.tsx'

export interface MenuEntry {
  readonly href: string
  readonly name: string
  readonly icon: LucideIcon
}

interface ShellProps {
  readonly menu: readonly MenuEntry[]
  /** the lab's public page, while it is open */
  readonly publicPage?: string | undefined
  readonly who: string
  readonly line: keyof typeof CONNECTION_LABELS
  readonly children: ReactNode
}

/** The layout around every page: navigation, current user and connection status. */
export function Shell({ menu, publicPage, who, line, children }: ShellProps) {
  const [isOpen, { toggle, close }] = useDisclosure()
  const [location] = useLocation()
  useEffect(close, [location])
  useRestartTicket(line)
  const isHere = ({ href }: MenuEntry): boolean => (href === '/' ? location === '/' : location.startsWith(href))
  return (
    <AppShell
      header={{ height: { base: 56, sm: 0 } }}
      navbar={{ width: 216, breakpoint: 'sm', collapsed: { mobile: !isOpen } }}
      padding={0}
    >
      <a className="skip" href="#content">
        Skip to the content
      </a>
      <AppShell.Header hiddenFrom="sm">
        <Group h="100%" px="md" justify="space-between">
          <Brand />
          <Burger opened={isOpen} onClick={toggle} size="sm" aria-label="Menu" />
        </Group>
      </AppShell.Header>
      <AppShell.Navbar p="sm" className="menu" data-closed={!isOpen}>
        <Group visibleFrom="sm" px={10} pt={10} pb={22}>
          <Brand />
        </Group>
        <Stack gap={2} flex={1}>
          {menu.map(entry => (
            <Link
              key={entry.href}
              href={entry.href}
              className="nav-link"
              aria-current={isHere(entry) ? 'page' : undefined}
            >
              <entry.icon size={17} aria-hidden />
              {entry.name}
            </Link>
          ))}
          {publicPage !== undefined && (
            <a href={publicPage} target="_blank" rel="noreferrer" className="nav-link">
              <Globe size={17} aria-hidden />
              Public page
            </a>
          )}
        </Stack>
        <Text size="xs" c="dimmed" px={10} role="status" className="line" data-line={line}>
          {CONNECTION_LABELS[line]}
        </Text>
        <Group justify="space-between" wrap="nowrap" px={10} pt={8}>
          <Text size="sm" truncate title={who}>
            {who}
          </Text>
          <Group gap={2} wrap="nowrap">
            <SchemeButton />
            <IconButton
              label="Sign out"
              icon={LogOut}
              onClick={() => void signOut().then(async () => await refresh('/v1/'))}
            />
          </Group>
        </Group>
      </AppShell.Navbar>
      <AppShell.Main id="content">
        <div className="page">
          {line === 'away' && (
            <Notice tone="waiting" title={`The ${role} is not responding`}>
              This data may be stale. Keep this page open: it reconnects by itself, also after a restart.
            </Notice>
          )}
          <ErrorBoundary key={location}>{children}</ErrorBoundary>
        </div>
      </AppShell.Main>
    </AppShell>
  )
}

/** Holds a ticket while the page is signed in and in use. */
function useRestartTicket(line: ShellProps['line']): void {
  useEffect(() => {
    // Without a ticket, a restart only costs a sign-in.
    const prepare = (): void => void prepareForRestart().catch(() => undefined)
    if (line !== 'away') prepare()
    const listening = new AbortController()
    addEventListener('pagehide', forgetTicket, { signal: listening.signal })
    addEventListener('pageshow', ({ persisted }) => persisted && prepare(), { signal: listening.signal })
    return () => listening.abort()
  }, [line])
}

export const Brand = () => (
  <Group gap={10} wrap="nowrap">
    <img src={iconUrl} width={26} height={26} alt="" />
    <Text fw={650} size="md">
      Nightshift
    </Text>
  </Group>
)

function SchemeButton() {
  const { setColorScheme } = useMantineColorScheme()
  const isDark = document.documentElement.dataset['mantineColorScheme'] === 'dark'
  const [label, icon] = isDark ? ['Light theme', Sun] : ['Dark theme', MoonStar]
  return <IconButton label={label} icon={icon} onClick={() => setColorScheme(isDark ? 'light' : 'dark')} />
}

const IconButton = ({ label, icon: Icon, onClick }: { label: string; icon: LucideIcon; onClick: () => void }) => (
  <Tooltip label={label}>
    <ActionIcon variant="subtle" color="gray" aria-label={label} onClick={onClick}>
      <Icon size={16} />
    </ActionIcon>
  </Tooltip>
)

const CONNECTION_LABELS = { connecting: 'Connecting …', live: 'Live', away: 'Disconnected' }

interface PageHeadProps {
  readonly title: string
  readonly about?: ReactNode
  /** CLI equivalents, by label */
  readonly commands?: Readonly<Record<string, string>>
  readonly children?: ReactNode
}

export function PageHead({ title, about, commands, children }: PageHeadProps) {
  useEffect(() => {
    document.title = `${title} · Nightshift`
  }, [title])
  return (
    <Box component="header" mb="lg">
      <Group justify="space-between" align="flex-start" gap="xs">
        <Title order={1} className="title">
          {title}
        </Title>
        <Group gap="xs">
          {commands !== undefined && <AsCommands commands={commands} />}
          {children}
        </Group>
      </Group>
      {about !== undefined && (
        <Text c="dimmed" mt={6} component="div">
          {about}
        </Text>
      )}
    </Box>
  )
}

export const NotFoundPage = ({ what, href, place }: { what: string; href: string; place: string }) => (
  <PageHead title={`There is no such ${what}`} about="It may have been removed, or its address is mistyped.">
    <Button component={Link} href={href}>
      {place}
    </Button>
  </PageHead>
)

export function Panel({ title, aside, children }: { title?: string; aside?: ReactNode; children: ReactNode }) {
  return (
    <section className="panel" aria-label={title}>
      {title !== undefined && (
        <Group justify="space-between" mb={14} gap="xs">
          <Title order={2}>{title}</Title>
          {aside}
        </Group>
      )}
      {children}
    </section>
  )
}

/** A part of a panel or drawer. */
export const Section = ({ title, children }: { title: string; children: ReactNode }) => (
  <section>
    <Title order={3} size="h5" mb="xs">
      {title}
    </Title>
    {children}
  </section>
)

/** A table in a panel or section of its own, if it has rows. */
export function TitledTable<T>({ title, frame: Frame = Panel, label = title, ...table }: TitledTableProps<T>) {
  if (table.rows.length === 0) return null
  return (
    <Frame title={title}>
      <DataTable label={label} {...table} />
    </Frame>
  )
}

type TitledTableProps<T> = Omit<DataTableProps<T>, 'label'> & { title: string; label?: string; frame?: typeof Section }

/** A labelled value, such as "Chunks done: 9 of 10". */
export const StatTile = ({ name, of, children }: { name: string; of?: string; children: ReactNode }) => (
  <div>
    <MutedText>{name}</MutedText>
    <Text className="numbers" fw={600} fz="1.35rem" lh={1.25}>
      {children}
      {of !== undefined && (
        <Text span size="sm" c="dimmed">
          {' '}
          of {of}
        </Text>
      )}
    </Text>
  </div>
)

/** A list of key-value pairs, without those that are undefined. */
export const Facts = ({ facts }: { facts: Readonly<Record<string, ReactNode>> }) => (
  <dl className="facts numbers">
    {Object.entries(facts)
      .filter(([, value]) => value !== undefined)
      .map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
  </dl>
)
