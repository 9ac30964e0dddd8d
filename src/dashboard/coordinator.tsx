import { Box, Cpu, House, KeyRound, ListChecks, Package, Plus, Users, Wallet } from 'lucide-react'
import { type ComponentType, lazy, Suspense, useEffect } from 'react'
import { Route, Switch, useRoute } from 'wouter'
import type { UserView } from '../api/routes/accounts.ts'
import type { PageStatus } from '../api/routes/page.ts'
import { isSignedOut } from './connection.ts'
import { refresh, useApiQuery } from './data.ts'
import { useLiveUpdates, useLiveState } from './live.ts'
import { HomePage } from './pages/home.tsx'
import { SignIn } from './pages/sign-in.tsx'
import { NotFoundPage, type MenuEntry, Shell } from './parts/shell.tsx'
import { FailureNotice, LoadingIndicator } from './parts/states.tsx'

/** Every lazy import, for preloading: once the node stops, scripts would come from whatever takes its port. */
const PRELOADS: (() => Promise<unknown>)[] = [async () => await import('./parts/rate-chart.tsx')]

/** A lazily loaded page, registered for preloading. */
function lazyPage<Props>(load: () => Promise<ComponentType<Props>>) {
  PRELOADS.push(load)
  return lazy(async () => ({ default: await load() }))
}
const JobsPage = lazyPage(async () => (await import('./pages/jobs/jobs.tsx')).JobsPage)
const JobPage = lazyPage(async () => (await import('./pages/jobs/job.tsx')).JobPage)
const MapPage = lazyPage(async () => (await import('./pages/map.tsx')).MapPage)
const NewJobPage = lazyPage(async () => (await import('./pages/new-job/new-job.tsx')).NewJobPage)
const MachinesPage = lazyPage(async () => (await import('./pages/machines.tsx')).MachinesPage)
const MachinePage = lazyPage(async () => (await import('./pages/machines.tsx')).MachinePage)
const AppsPage = lazyPage(async () => (await import('./pages/apps.tsx')).AppsPage)
const AssetsPage = lazyPage(async () => (await import('./pages/assets/assets.tsx')).AssetsPage)
const PeoplePage = lazyPage(async () => (await import('./pages/users.tsx')).PeoplePage)
const WalletPage = lazyPage(async () => (await import('./pages/wallet/wallet.tsx')).WalletPage)
const KeysPage = lazyPage(async () => (await import('./pages/keys.tsx')).KeysPage)

/** Delay before the other pages are preloaded. */
const PRELOAD_DELAY_MS = 2000

// To add a page: a file in pages/, an entry in MENU and a Route below.
const MENU: readonly MenuEntry[] = [
  { href: '/', name: 'Home', icon: House },
  { href: '/jobs', name: 'Jobs', icon: ListChecks },
  { href: '/new', name: 'New job', icon: Plus },
  { href: '/machines', name: 'Machines', icon: Cpu },
  { href: '/apps', name: 'Apps and engines', icon: Box },
  // "/assets" has the dashboard's own files
  { href: '/models', name: 'Assets', icon: Package },
  { href: '/wallet', name: 'Wallet', icon: Wallet },
  { href: '/settings', name: 'Keys', icon: KeyRound }
]
const ADMIN_MENU: readonly MenuEntry[] = [{ href: '/people', name: 'Users', icon: Users }]

export function CoordinatorPages({ problem }: { problem: unknown }) {
  const me = useApiQuery<{ user: UserView }>('/v1/auth/user')
  if (isSignedOut(me.error)) return <SignIn problem={problem} onSignedIn={() => void refresh('/v1/')} />
  if (me.data === undefined) return me.error === null ? <LoadingIndicator /> : <FailureNotice error={me.error} />
  return <SignedIn user={me.data.user} />
}

function SignedIn({ user }: { user: UserView }) {
  const [, job] = useRoute('/jobs/:id')
  useLiveUpdates('/v1/computing/live', job?.id)
  const isAdmin = user.role === 'ROLE_ADMIN'
  const page = useApiQuery<PageStatus>(isAdmin ? '/v1/auth/page' : undefined, 60_000)
  useEffect(() => {
    const waiting = setTimeout(() => {
      // A failed preload is retried when the page is opened.
      for (const load of PRELOADS) load().catch(() => undefined)
    }, PRELOAD_DELAY_MS)
    return () => clearTimeout(waiting)
  }, [])
  return (
    <Shell
      menu={isAdmin ? [...MENU, ...ADMIN_MENU] : MENU}
      publicPage={page.data?.link}
      who={user.id === 'local' ? 'You' : user.displayName}
      line={useLiveState().line}
    >
      <Suspense fallback={<LoadingIndicator />}>
        <Switch>
          <Route path="/" component={HomePage} />
          <Route path="/jobs" component={JobsPage} />
          <Route path="/jobs/:id">{({ id }) => <JobPage key={id} id={id} />}</Route>
          <Route path="/map" component={MapPage} />
          <Route path="/new" component={NewJobPage} />
          <Route path="/machines" component={MachinesPage} />
          <Route path="/machines/:peer">{({ peer }) => <MachinePage key={peer} peer={peer} />}</Route>
          <Route path="/apps" component={AppsPage} />
          <Route path="/models" component={AssetsPage} />
          <Route path="/people" component={PeoplePage} />
          <Route path="/wallet" component={WalletPage} />
          <Route path="/settings" component={KeysPage} />
          <Route>
            <NotFoundPage what="page" href="/" place="Go home" />
          </Route>
        </Switch>
      </Suspense>
    </Shell>
  )
}
