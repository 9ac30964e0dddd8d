import { useEffect } from 'react'

/** Asks before a link, a reload or a closing tab drops changes. */
export function useUnsavedQuestion(isChanged: boolean): void {
  useEffect(() => {
    if (!isChanged) return
    const listening = new AbortController()
    const { signal } = listening
    addEventListener('beforeunload', event => event.preventDefault(), { signal })
    const ask = (event: MouseEvent): void => {
      const link = event.target instanceof Element ? event.target.closest('a[href^="/"]') : null
      if (link === null || link.getAttribute('href') === location.pathname) return
      if (confirm('Leave this page without saving your changes?')) return
      event.preventDefault()
      event.stopPropagation()
    }
    addEventListener('click', ask, { capture: true, signal })
    return () => listening.abort()
  }, [isChanged])
}
