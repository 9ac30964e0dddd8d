import type { LostTime } from '../../model/lost-time.ts'
import { formatDuration } from '../../util/format.ts'

export const lostTimeText = ({ ms, machine, reason }: LostTime): string =>
  `${formatDuration(ms)} on ${machine}: ${reason}`
