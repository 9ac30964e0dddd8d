import { expect, it } from 'vitest'
import { slurmResources } from '../../../src/runtime/hardware/slurm-allocation.ts'

it.each([
  ['no job', {}, Infinity, Infinity],
  ['sbatch -n4 -c2', { SLURM_CPUS_ON_NODE: '8', SLURM_CPUS_PER_TASK: '2', SLURM_GTIDS: '0' }, 8, Infinity],
  ['srun -n4 --mem', { SLURM_CPUS_ON_NODE: '8', SLURM_GTIDS: '0,1,2,3', SLURM_MEM_PER_NODE: '4000' }, 2, 1000],
  ['--mem-per-cpu', { SLURM_CPUS_PER_TASK: '3', SLURM_MEM_PER_CPU: '500' }, 3, 1500],
  ['--mem-per-gpu', { SLURM_CPUS_ON_NODE: '2', SLURM_MEM_PER_GPU: '700', SLURM_JOB_GPUS: '1,3' }, 2, 1400],
  ['srun -n2 --mem-per-gpu', { SLURM_GTIDS: '0,1', SLURM_MEM_PER_GPU: '700', SLURM_GPUS_ON_NODE: '4' }, Infinity, 1400],
  ['--mem=0', { SLURM_CPUS_ON_NODE: '2', SLURM_MEM_PER_NODE: '0' }, 2, Infinity]
])('reads the cores and memory of %s', (_, env, cores, memoryMiB) => {
  expect(slurmResources(env)).toMatchObject({ cores, memoryMiB })
})

it('hides GPUs that the job was not allocated', () => {
  expect(slurmResources({}).gpuEnv).toEqual({})
  expect(slurmResources({ SLURM_JOB_ID: '7' }).gpuEnv).toEqual({ CUDA_VISIBLE_DEVICES: '' })
  expect(slurmResources({ SLURM_JOB_ID: '7', SLURM_JOB_GPUS: '2' }).gpuEnv).toEqual({ CUDA_VISIBLE_DEVICES: '2' })
  expect(slurmResources({ SLURM_JOB_ID: '7', SLURM_JOB_GPUS: '2', CUDA_VISIBLE_DEVICES: '0' }).gpuEnv).toEqual({})
})
