import { Clock, House, SlidersHorizontal } from 'lucide-react'
import { Route, Switch } from 'wouter'
import type { WorkerStatus } from '../worker/reports.ts'
import { isSignedOut } from './connection.ts'
import { refresh, useApiQuery } from './data.ts'
import { SignIn } from './pages/sign-in.tsx'
import { WorkerHoursPage } from './pages/worker/hours.tsx'
import { WorkerHomePage } from './pages/worker/home.tsx'
import { WorkerLimitsPage } from './pages/worker/limits.tsx'
import { NotFoundPage, type MenuEntry, Shell } from './parts/shell.tsx'
import { FailureNotice, LoadingIndicator } from './parts/states.tsx'

const MENU: readonly MenuEntry[] = [
  { href: '/', name: 'This machine', icon: House },
  { href: '/settings/hours', name: 'Hours', icon: Clock },
  { href: '/settings/limits', name: 'Limits', icon: SlidersHorizontal }
]

/** Polling suffices: a worker has one viewer and little state. */
const POLL_MS = 1000

export function WorkerPages({ problem }: { problem: unknown }) {
  const status = useApiQuery<WorkerStatus>('/v1/computing/status', POLL_MS)
  if (isSignedOut(status.error)) return <SignIn problem={problem} onSignedIn={() => void refresh('/v1/')} />
  if (status.data === undefined)
    return status.error === null ? <LoadingIndicator /> : <FailureNotice error={status.error} />
  return (
    <Shell menu={MENU} who="Your machine" line={status.error === null ? 'live' : 'away'}>
      <Switch>
        <Route path="/settings/hours" component={WorkerHoursPage} />
        <Route path="/settings/limits">
          <WorkerLimitsPage status={status.data} />
        </Route>
        <Route path="/">
          {status.error === null ? <WorkerHomePage status={status.data} /> : <FailureNotice error={status.error} />}
        </Route>
        <Route>
          <NotFoundPage what="page" href="/" place="Go home" />
        </Route>
      </Switch>
    </Shell>
  )
}
