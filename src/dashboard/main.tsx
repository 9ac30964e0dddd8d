import { MantineProvider } from '@mantine/core'
import { Notifications } from '@mantine/notifications'
import { QueryClientProvider } from '@tanstack/react-query'
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import './mantine.css'
import '@mantine/notifications/styles.css'
import './style.css'
import './profile.css'
import { isLink, role, styleNonce, openLinkOfAddress } from './connection.ts'
import { answers } from './data.ts'
import { theme } from './theme.ts'

// a package that makes styles looks for the nonce there
Object.assign(globalThis, { __webpack_nonce__: styleNonce })

// a node is one or the other, and the page has only what its node needs
const Pages =
  role === 'worker' ? (await import('./worker.tsx')).WorkerPages : (await import('./coordinator.tsx')).CoordinatorPages

// a link that is opened in the tab of this page changes only the last part of its address
addEventListener('hashchange', () => {
  if (isLink(location.hash)) location.reload()
})
const problem = await openLinkOfAddress().then(
  () => undefined,
  (error: unknown) => error
)

createRoot(document.getElementById('page') as HTMLElement).render(
  <StrictMode>
    <MantineProvider theme={theme} defaultColorScheme="auto" getStyleNonce={() => styleNonce}>
      <QueryClientProvider client={answers}>
        <Notifications position="bottom-right" />
        <Pages problem={problem} />
      </QueryClientProvider>
    </MantineProvider>
  </StrictMode>
)
