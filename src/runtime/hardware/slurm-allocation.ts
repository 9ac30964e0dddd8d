import type { Variables } from '../../model/task.ts'

/** Infinity means that Slurm sets no limit. */
interface SlurmResources {
  readonly cores: number
  readonly memoryMiB: number
  /** milliseconds since the epoch */
  readonly endsAt: number
  /** variables to set, so that only allocated GPUs are visible */
  readonly gpuEnv: Variables
}

/** This process's share of a Slurm job. Many sites enforce it with neither cgroups nor CPU affinity. */
export function slurmResources(env: NodeJS.ProcessEnv): SlurmResources {
  const limit = (name: string): number => (Number(env[name]) > 0 ? Number(env[name]) : Infinity)
  // srun may start several tasks on this node; a batch script counts as one
  const tasks = (env['SLURM_GTIDS'] ?? '').split(',').length
  const nodeCores = limit('SLURM_CPUS_ON_NODE')
  const cores = Math.max(1, nodeCores === Infinity ? limit('SLURM_CPUS_PER_TASK') : Math.floor(nodeCores / tasks))
  const seesAllGpus = env['CUDA_VISIBLE_DEVICES'] === undefined && env['ROCR_VISIBLE_DEVICES'] === undefined
  const allocatedGpus = env['SLURM_STEP_GPUS'] ?? env['SLURM_JOB_GPUS'] ?? ''
  const nodeGpus = Math.min(
    limit('SLURM_GPUS_ON_NODE'),
    allocatedGpus === '' ? Infinity : allocatedGpus.split(',').length
  )
  const nodeMemoryMiB = Math.min(limit('SLURM_MEM_PER_NODE'), limit('SLURM_MEM_PER_GPU') * nodeGpus)
  return {
    cores,
    memoryMiB: Math.floor(Math.min(nodeMemoryMiB / tasks, limit('SLURM_MEM_PER_CPU') * cores)),
    endsAt: limit('SLURM_JOB_END_TIME') * 1000,
    gpuEnv: env['SLURM_JOB_ID'] !== undefined && seesAllGpus ? { CUDA_VISIBLE_DEVICES: allocatedGpus } : {}
  }
}
