/** The use of a whole machine, by Nightshift and all other programs. */
export interface MachineLoad {
  /** of all cores */
  readonly cpuPercent: number
  /** the part of `cpuPercent` that other programs use */
  readonly otherCpuPercent: number
  readonly memoryUsedMiB: number
  readonly memoryTotalMiB: number
}

/** A worker at one heartbeat. It reports its load only to its owner's coordinators. */
export interface LoadSample extends Partial<MachineLoad> {
  readonly at: number
  /** chunks that it was running for this coordinator */
  readonly chunks: number
}
