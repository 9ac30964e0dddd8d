import type { JobView } from '../../model/job-view.ts'
import type { Reason } from '../../model/reasons.ts'
import { amountText, LiveText, ProgressThrottle, progressBar } from '../progress.ts'
import { colours, completeHints, escapeControls, say } from '../output.ts'
import { formatDuration, roundedAmount } from '../../util/format.ts'
import { counted, jobStatusText } from '../../model/labels.ts'
import { progressText } from '../../model/open-job.ts'
import { downloadText } from '../../model/download.ts'

/** What fits beside the bar and the counts in a terminal of 120 columns. */
const MAX_INLINE_REASON_CHARS = 60

/** Shows a job's progress on stderr: as one live block on a terminal, else as few lines. */
export class JobProgress {
  readonly #live = LiveText.on(process.stderr)
  #phase = ''
  #pace = new ProgressThrottle()
  #shown: JobView | undefined

  show(job: JobView): void {
    const isNewReason = job.reason?.code !== this.#shown?.reason?.code
    this.#shown = job
    if (this.#live !== undefined) {
      if (isNewReason && job.reason !== undefined && needsOwnLine(job.reason)) return this.say(job.reason.text)
      this.#live.show(progressBlock(job))
      return
    }
    const phase = `${job.state} ${job.reason?.code ?? ''} ${job.downloads === undefined}`
    if (phase !== this.#phase) this.#pace = new ProgressThrottle()
    this.#phase = phase
    if (this.#pace.isDue(Date.now())) say(progressLine(job))
  }

  /** Writes a line without breaking the live block. */
  say(text: string): void {
    this.#live?.clear()
    say(text)
    if (this.#live !== undefined && this.#shown !== undefined) this.show(this.#shown)
  }

  /** Erases the live block until the next change, for other output. */
  clear(): void {
    this.#live?.clear()
  }

  done(): void {
    this.#live?.done()
  }
}

/**
 * The live block breaks long lines, so a command could not be copied from it. Reasons that quote a worker do not
 * mark their commands.
 */
function needsOwnLine({ text, command }: Reason): boolean {
  return command !== undefined || text.length > MAX_INLINE_REASON_CHARS
}

function progressBlock(job: JobView): string {
  const { total, done } = job.chunks
  const bar = job.open?.isClosed === false ? '' : `${progressBar(done, total)}  `
  return `${colours.bold(job.name)}  ${colours.dim(job.id)}\n${bar}${progressLine(job)}`
}

function progressLine(job: JobView): string {
  const { total, done, failed: lost } = job.chunks
  const isOpen = job.open?.isClosed === false
  const parts = [
    jobStatusText(job),
    isOpen ? progressText(job) : '',
    total > 0 && !isOpen ? `${done}/${total} chunks` : '',
    lost > 0 ? `${lost} failed` : '',
    job.rate > 0 && !isOpen ? `${job.rate}/s` : '',
    job.step === undefined ? '' : amountText(job.step.bytes, job.step.total, job.step.bytesPerSecond),
    downloadsText(job),
    job.state === 'RUNNING' && !isOpen ? timeLeft(job) : '',
    job.cost === '0' ? '' : `${roundedAmount(job.cost)} BYC`,
    completeHints(job.reason?.text ?? '')
  ]
  return escapeControls(parts.filter(part => part !== '').join(' · '))
}

/** Of several machines it names the one that is furthest, since the first result comes from there. */
function downloadsText({ downloads = [] }: JobView): string {
  const [first] = downloads.toSorted((a, b) => b.bytes / b.total - a.bytes / a.total)
  if (first === undefined) return ''
  const others = new Set(downloads.map(({ worker }) => worker)).size - 1
  const text = `${first.name} is ${downloadText(first)}`
  return others === 0 ? text : `${text}, and ${counted(others, 'other')} too`
}

function timeLeft({ etaMs }: JobView): string {
  return etaMs === undefined ? 'time left not known yet' : `about ${formatDuration(etaMs)} left`
}
