import { MantineProvider } from '@mantine/core'
import { Notifications } from '@mantine/notifications'
import { QueryClientProvider } from '@tanstack/react-query'
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import './mantine.css'
import '@mantine/notifications/styles.css'
import './style.css'
import './profile.css'
import { isLink, role, styleNonce, redeemSignInLink } from './connection.ts'
import { queryClient } from './data.ts'
import { ignoreRepeatedClick } from './parts/act.ts'
import { theme } from './theme.ts'

// A style-injecting dependency reads the nonce from this global.
Object.assign(globalThis, { __webpack_nonce__: styleNonce })

// Load only the pages for this node's role.
const Pages =
  role === 'worker' ? (await import('./worker.tsx')).WorkerPages : (await import('./coordinator.tsx')).CoordinatorPages

addEventListener('click', ignoreRepeatedClick, { capture: true })

// A sign-in link opened in this tab changes only the fragment, which does not reload.
addEventListener('hashchange', () => {
  if (isLink(location.hash)) location.reload()
})
const problem = await redeemSignInLink().then(
  () => undefined,
  (error: unknown) => error
)

createRoot(document.getElementById('page') as HTMLElement).render(
  <StrictMode>
    <MantineProvider theme={theme} defaultColorScheme="auto" getStyleNonce={() => styleNonce}>
      <QueryClientProvider client={queryClient}>
        <Notifications position="bottom-right" />
        <Pages problem={problem} />
      </QueryClientProvider>
    </MantineProvider>
  </StrictMode>
)
