import { setImmediate as nextTurn, setTimeout as delay } from 'node:timers/promises'

const MAX_GROUP = 256

/**
 * Groups the events that arrive within a time window.
 * @param isUrgent whether a group must not wait for more
 */
export async function* eventGroups<E>(
  events: AsyncIterator<E>,
  windowMs: number,
  isUrgent: (group: readonly E[]) => boolean
): AsyncGenerator<readonly E[]> {
  let next = events.next()
  for (let first = await next; first.done !== true; first = await next) {
    const group = [first.value]
    const window = windowMs === 0 ? nextTurn(undefined) : delay(windowMs, undefined, { ref: false })
    for (;;) {
      next = events.next()
      // An error is thrown by the outer loop, after this group.
      const settled = next.catch(() => undefined)
      if (group.length >= MAX_GROUP || isUrgent(group)) break
      const item = await Promise.race([settled, window])
      if (item === undefined || item.done === true) break
      group.push(item.value)
    }
    yield group
  }
}
