import { type ReactNode, type RefObject, useEffect, useRef } from 'react'

interface FormProps {
  /** @param button the `name` of the button that was pressed */
  readonly onSend: (button: string) => unknown
  readonly children: ReactNode
}

/** A form that calls `onSend` instead of loading a page, and not while that is under way. */
export function Form({ onSend, children }: FormProps) {
  const isSending = useRef(false)
  const send = async (button: string): Promise<void> => {
    if (isSending.current) return
    isSending.current = true
    try {
      await onSend(button)
    } finally {
      isSending.current = false
    }
  }
  return (
    <form
      onSubmit={event => {
        event.preventDefault()
        // React bubbles events through portals, so an enclosing form would submit too.
        event.stopPropagation()
        void send(event.nativeEvent.submitter?.getAttribute('name') ?? '')
      }}
    >
      {children}
    </form>
  )
}

/** Returns a ref for a field. While there is a problem, the browser does not send that field's form. */
export function useFieldProblem<Field extends HTMLInputElement | HTMLTextAreaElement>(
  problem: string | undefined
): RefObject<Field | null> {
  const ref = useRef<Field>(null)
  useEffect(() => ref.current?.setCustomValidity(problem ?? ''), [problem])
  return ref
}
