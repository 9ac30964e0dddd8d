import type { Task } from '../../model/task.ts'
import { appFailure, TaskFailure } from '../failures.ts'
import type { ResultArea, ResultAreas } from '../result-area.ts'
import type { Mount, TaskDirs } from '../task-dirs.ts'
import { APP_DIR, CHECKPOINT_DIR } from '../task-layout.ts'
import { type AppOverlay, overlayMounts } from './app-overlay.ts'
import type { ReadyImage } from './image-store.ts'
import { type CopyPlan, makeCopies, planCopies } from './volume-copies.ts'

/** What one container mounts and where it starts, with or without an engine. */
export interface ContainerStart {
  /** parents first */
  readonly mounts: readonly Mount[]
  /** each gets a tmpfs */
  readonly volumes: readonly string[]
  readonly workdir: string
  /** the task's results; it also reports overfull volumes */
  readonly area: ResultArea
  readonly remove: () => Promise<void>
}

interface StartInput {
  readonly task: Task
  readonly image: ReadyImage
  readonly dirs: TaskDirs
  readonly overlay: AppOverlay
  readonly areas: ResultAreas
}

const plans = new WeakMap<ReadyImage, CopyPlan>()

/** @throws TaskFailure if the image leaves no place for the task's checkpoints */
export async function prepareStart({ task, image, dirs, overlay, areas }: StartInput): Promise<ContainerStart> {
  const hasCheckpoints = dirs.mounts.some(({ target }) => target === CHECKPOINT_DIR)
  if (hasCheckpoints && image.hidesCheckpoints === true)
    throw new TaskFailure(
      appFailure(
        'ENTRYPOINT_INVALID',
        `checkpoints need the path ${CHECKPOINT_DIR}: move the image's file of that name`
      )
    )
  const isVisible = (path: string): boolean => !hasCheckpoints || !`${path}/`.startsWith(`${CHECKPOINT_DIR}/`)
  const { workdir = APP_DIR, copies = [], originals = image.id } = image
  // A script with files beside it may name them by relative paths.
  const isAlone = task.bundle.length === 1 && overlay.fromImage.length === 0
  const start: ContainerStart = {
    mounts: overlayMounts(dirs.mounts, overlay),
    volumes: image.volumes.filter(isVisible),
    workdir: isAlone && isVisible(workdir) ? workdir : APP_DIR,
    area: dirs.area,
    remove: () => Promise.resolve()
  }
  if (copies.length === 0) return start
  const plan = plans.get(image) ?? (await planCopies(originals, copies, image.volumes))
  plans.set(image, plan)
  const made = await makeCopies(originals, new Map([...plan].filter(([path]) => isVisible(path))), areas, task.limits)
  const fullness: ResultArea['fullness'] = async isEmptied =>
    (await dirs.area.fullness(isEmptied)) ??
    (((await made.area.fullness()) ?? 'disk') === 'disk' ? undefined : 'volume')
  return {
    ...start,
    mounts: [...made.mounts, ...start.mounts],
    area: { ...dirs.area, fullness },
    remove: async () => await areas.release(made.area)
  }
}
