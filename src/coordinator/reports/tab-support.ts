import { mismatches } from '../../market/pricing.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { TAB_DISK_GIB, TAB_MEMORY_MIB, type TabSupport } from '../../model/tab-support.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { trustObstacle } from '../verification/admission.ts'

/** A typical tab. Its volunteer chooses the cores. */
const TAB = {
  platforms: ['python-wasm', 'wasm'],
  cores: 4,
  memoryMiB: TAB_MEMORY_MIB,
  diskMiB: TAB_DISK_GIB * 1024,
  gpus: [],
  isolation: 'browser',
  egress: false,
  arch: 'wasm32',
  runtimes: []
} as const

/** No worker has this id, so it stands for an untrusted one. */
const STRANGER = ''

export function tabSupportOf(state: CoordinatorState, job: Job, now: number): TabSupport {
  const distrust = trustObstacle(state, job, STRANGER, now)
  // a tab can prove itself like any worker
  const reasons = [
    ...needsUnmet(job),
    ...(distrust === undefined || distrust.code === 'NOT_ESTABLISHED' ? [] : [distrust])
  ]
  return { canRun: reasons.length === 0, reasons }
}

function needsUnmet({ needs }: Job): readonly Reason[] {
  const unmet = mismatches(needs, TAB)
  // the others follow from this one, such as an image's architecture
  if (unmet.some(({ code }) => code === 'PLATFORM_MISSING'))
    return [reason('PLATFORM_MISSING', `its platform is ${needs.platform}, and tabs run only python-wasm and wasm`)]
  return unmet.map(({ code, text }) => reason(code, `it ${text.replace(', offers ', ', and a typical tab offers ')}`))
}
