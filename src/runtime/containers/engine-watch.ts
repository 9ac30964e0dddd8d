import { errorMessage } from '../../model/errors.ts'
import { deadline } from '../../util/deadline.ts'
import type { Logger } from '../../util/logger.ts'
import { SELF_TEST_MS, type SelfTestListener } from '../executors.ts'
import type { ContainerExecutor } from './container-executor.ts'
import { SAMPLED_LIMITS } from './exposure.ts'

/** Health check interval. */
const WATCH_MS = 5000

/** Detects engine outages, and recovery once the self-test passes again. */
export class EngineWatch {
  readonly #executor: ContainerExecutor
  readonly #log: Logger
  readonly #onChange: (isWorking: boolean) => void
  readonly #stop = new AbortController()
  #isWorking: boolean
  #timer: NodeJS.Timeout | undefined
  #checking: Promise<void> = Promise.resolve()
  #isReported = false

  constructor(executor: ContainerExecutor, isWorking: boolean, log: Logger, onChange: (isWorking: boolean) => void) {
    this.#executor = executor
    this.#isWorking = isWorking
    this.#log = log
    this.#onChange = onChange
    this.#checkLater()
  }

  async close(): Promise<void> {
    this.#stop.abort()
    clearTimeout(this.#timer)
    await this.#checking
  }

  #checkLater(): void {
    if (this.#stop.signal.aborted) return
    this.#timer = setTimeout(() => {
      this.#checking = this.#check().finally(() => this.#checkLater())
    }, WATCH_MS)
  }

  async #check(): Promise<void> {
    if (this.#isWorking) {
      const why = await this.#executor
        .ping(deadline(WATCH_MS * 2, this.#stop.signal))
        .then(() => undefined, errorMessage)
      if (why === undefined || this.#stop.signal.aborted) return
      this.#log.warn({ why }, 'the container engine went away: containers are not offered until it is back')
      this.#isWorking = false
      this.#isReported = true
      this.#onChange(false)
      return
    }
    if (!this.#executor.hasSocket()) return
    if (!(await passesSelfTest(this.#executor, this.#isReported ? undefined : this.#log, this.#stop.signal))) {
      this.#isReported = true
      return
    }
    this.#log.info({}, 'the container engine is available: containers are offered')
    this.#isWorking = true
    this.#isReported = false
    this.#onChange(true)
  }
}

/** Whether the engine passes its self-test. A failure is logged when there is a `log`. */
export async function passesSelfTest(
  executor: ContainerExecutor,
  log: Logger | undefined,
  signal: AbortSignal,
  onFailure?: SelfTestListener
): Promise<boolean> {
  try {
    await executor.selfTest(deadline(SELF_TEST_MS, signal))
    if (executor.isSampled && executor.exposure === undefined)
      log?.warn({}, `containers of other people are accepted, but ${SAMPLED_LIMITS}`)
    return true
  } catch (error) {
    if (!signal.aborted) log?.info({ platform: 'docker', why: errorMessage(error) }, 'containers are not offered')
    onFailure?.('docker', errorMessage(error))
    return false
  }
}
