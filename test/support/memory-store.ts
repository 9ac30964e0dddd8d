import type { Store } from '../../src/model/services.ts'

export function memoryStore(): Store {
  const data = new Map<string, string>()
  return {
    get: key => Promise.resolve(data.get(key)),
    range: async function* ({ gte, lt, limit = Infinity, reverse = false }) {
      const keys = [...data.keys()].filter(key => key >= gte && key < lt).sort()
      if (reverse) keys.reverse()
      for (const key of keys.slice(0, limit)) yield await Promise.resolve([key, data.get(key) ?? ''] as const)
    },
    batch: writes => {
      for (const { key, value } of writes) {
        if (value === undefined) data.delete(key)
        else data.set(key, value)
      }
      return Promise.resolve()
    },
    close: () => Promise.resolve()
  }
}
