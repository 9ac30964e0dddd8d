import type { ApiHandler } from '../network/api-stream.ts'
import type { TurnHook } from './event-loop.ts'
import type { CommonNodeOptions } from './node-options.ts'
import type { OwnCluster } from './own-cluster.ts'
import type { WebHandler } from '../network/web/web-handler.ts'
import type { Finding } from '../model/findings.ts'
import type { openTransport } from '../network/transport.ts'
import type { AdmittedWorkers } from '../model/admission.ts'

export interface CoordinatorOptions extends CommonNodeOptions {
  /** the user's initial ByteChips, issued once per data directory; default 1000 */
  readonly openingBalance?: string
  /** issue ByteChips as the owner's jobs need them, and give those no default budget; default false */
  readonly autoTopup?: boolean | undefined
  /** peers whose results are accepted without verification */
  readonly trusted: readonly string[]
  /** which workers get work; default `invited` */
  readonly admit?: AdmittedWorkers | undefined
  /** workers that need no invitation; not persisted */
  readonly admitted?: readonly string[] | undefined
  /** additional own workers; not persisted */
  readonly own?: readonly string[]
  /** membership in the owner's cluster; default: none */
  readonly ownCluster?: OwnCluster
  /** secret of a join token to accept */
  readonly joinSecret?: Uint8Array
  /** how long a job is kept once its output was fetched or delivered; default 0 (forever) */
  readonly keepJobsDays?: number
  /** quota for the chunk results that completed jobs keep for reuse; default 10 */
  readonly keepResultsGiB?: number | undefined
  /**
   * takeover: books workers' receipts missing from this ledger and supersedes all earlier incarnations; default false
   */
  readonly adoptReceipts?: boolean
  /** run apps locally for verification even without a sandbox; default false */
  readonly allowProcessIsolation?: boolean
  /** the same for the owner's jobs only; default false */
  readonly unsandboxedForOwner?: boolean
  /** allow data sources at private addresses (disables the SSRF guard); default false */
  readonly allowInnerSources?: boolean
  /** serves the HTTP API over libp2p; default: not offered */
  readonly peerApi?: ApiHandler
  /** serves the public page on the libp2p port; default: not offered */
  readonly web?: WebHandler
  /** the public page's TLS certificate, PEM; default: the page uses plain HTTP */
  readonly certificate?: string | undefined
  /** reports a certificate near its end */
  readonly checkCertificate?: (() => readonly Finding[]) | undefined
  /** for a temporary cluster that runs only command jobs: it opens no sandbox for apps, and serves few routes */
  readonly isForCommands?: boolean | undefined
  /** for test clusters */
  readonly onTurn?: TurnHook
  /** for simulations; default: libp2p */
  readonly openTransport?: typeof openTransport
}
