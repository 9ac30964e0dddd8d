import { environmentVariable } from '#system'

const MAX_SCALE = 100

/** Stretches a timeout of content transfers by `NIGHTSHIFT_PEER_TIMEOUT_SCALE`, for hosts that stall under load. */
export function scalePeerTimeout(ms: number): number {
  const scale = Number(environmentVariable('NIGHTSHIFT_PEER_TIMEOUT_SCALE'))
  return scale > 1 ? Math.round(ms * Math.min(scale, MAX_SCALE)) : ms
}
