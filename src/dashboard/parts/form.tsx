import type { ReactNode } from 'react'

/** A form that calls `onSend` instead of loading a page. */
export const Form = ({ onSend, children }: { onSend: () => unknown; children: ReactNode }) => (
  <form
    onSubmit={event => {
      event.preventDefault()
      // React bubbles events through portals, so an enclosing form would submit too.
      event.stopPropagation()
      onSend()
    }}
  >
    {children}
  </form>
)
