import type { Task, TaskLogs } from '../model/task.ts'
import type { Failure } from './failures.ts'

/** What C libraries, language runtimes and common clients print when there is no resolver or route. */
const NETWORK_ERROR = new RegExp(
  [
    '(network|host) (is )?unreachable',
    'failure in name resolution',
    'name or service not known',
    'name does not resolve',
    "(could not|couldn't|unable to) resolve (host|proxy)",
    'temporary failure resolving',
    'failed to (establish a new connection|lookup address)',
    "(couldn't|could not) connect to (server|'https?:)",
    "bad address '",
    'dial tcp: lookup',
    'urlopen error',
    'fetch failed',
    '\\b(gaierror|getaddrinfo|EAI_AGAIN|ENOTFOUND|ENETUNREACH|UnknownHostException|EndpointConnectionError)\\b',
    'ERR_(NAME_NOT_RESOLVED|INTERNET_DISCONNECTED)'
  ].join('|'),
  'i'
)

/** Enough for a chain of Python tracebacks, whose root cause comes first. */
const TAIL_CHARS = 32 * 1024

/** Names the setting that gives network access, if the task had none and its output shows that it tried. */
export function withNetworkHint(failure: Failure, task: Pick<Task, 'container' | 'host'>, logs: TaskLogs): Failure {
  // clients that keep retrying run into the timeout
  if (failure.code !== 'EXIT_NONZERO' && failure.code !== 'TIMEOUT') return failure
  const network = (task.container ?? task.host)?.network
  if (network !== undefined && network !== 'none') return failure
  if (![logs.stderr, logs.stdout].some(text => NETWORK_ERROR.test(text.slice(-TAIL_CHARS)))) return failure
  const setting = '"network": "egress" in platform_config of manifest.json'
  const hint =
    network === undefined
      ? `WebAssembly apps have no network access: use platform docker or host, with ${setting}`
      : `the app has no network access: set ${setting}, or pass --network to "map"`
  return { ...failure, message: `${failure.message} (${hint})` }
}
