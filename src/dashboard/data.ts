import type { Static } from '@sinclair/typebox'
import { QueryClient, useQuery, type UseQueryResult } from '@tanstack/react-query'
import type { UserView } from '../api/routes/accounts.ts'
import type { JobSchema } from '../api/routes/job-schemas.ts'
import { requestApi, isNodeUnreachable, ApiRequestError } from './connection.ts'

// API response types and query hooks. Only types are imported from the server.

export type ListedJob = Static<typeof JobSchema>

export interface CatalogItem {
  readonly id: string
  readonly name: string
  readonly version: string
  readonly owner: string
  readonly type: 'app' | 'partitioner' | 'assembler'
  readonly description: string
  readonly status: string
  /** of its content, in base64 */
  readonly hash: string
  /** `builtin` for built-in engines, which also have `help` and `paramsSchema` */
  readonly platform: string
  readonly help?: string
  readonly paramsSchema?: JsonSchema
}

/** The subset of JSON Schema that forms support. */
export interface JsonSchema {
  readonly type?: string | readonly string[]
  /** `amount`: ByteChips, as decimal text */
  readonly format?: string
  readonly title?: string
  readonly description?: string
  readonly default?: unknown
  readonly enum?: readonly unknown[]
  readonly minimum?: number
  readonly maximum?: number
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly required?: readonly string[]
  readonly anyOf?: readonly JsonSchema[]
  readonly const?: unknown
}

export interface Result {
  readonly name: string
  readonly link: string
  readonly size: string
  readonly sha256: string
}

export const queryClient = new QueryClient({
  defaultOptions: {
    queries: {
      retry: (times, error) => isNodeUnreachable(error) || (times < 2 && !(error instanceof ApiRequestError)),
      retryDelay: 1000
    }
  }
})

/** A GET request, cached until `refresh` or until the view is shown again. */
export function useApiQuery<T>(path: string | undefined, everyMs?: number): UseQueryResult<T> {
  return useQuery<T>({
    queryKey: [path ?? ''],
    enabled: path !== undefined,
    queryFn: async ({ signal }) => await requestApi<T>('GET', path ?? '', undefined, signal),
    refetchInterval: everyMs,
    // The next poll is its retry, and until then the page must know that its data is stale.
    ...(everyMs !== undefined && { retry: false })
  })
}

interface Me {
  readonly user: UserView | undefined
  readonly isAdmin: boolean
  /** owner of the coordinator's machine */
  readonly isOwner: boolean
}

/** The signed-in user, loaded before any page renders. */
export function useMe(): Me {
  const user = useApiQuery<{ user: UserView }>('/v1/auth/user').data?.user
  return { user, isAdmin: user?.role === 'ROLE_ADMIN', isOwner: user?.id === 'local' }
}

/** Prefixes other members' blocks and templates with their owner, to expose look-alike names. */
export function useOwnerLabel(): (name: string, owner: string) => string {
  const { user } = useMe()
  return (name, owner) => ([user?.id, 'local'].includes(owner) ? name : `by ${owner}: ${name}`)
}

/** Refetches all queries under this path. */
export async function refresh(path: string): Promise<void> {
  await queryClient.invalidateQueries({ predicate: ({ queryKey }) => String(queryKey[0]).startsWith(path) })
}
