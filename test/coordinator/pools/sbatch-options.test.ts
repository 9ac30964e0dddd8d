import { expect, it } from 'vitest'
import { checkSbatchOptions, slurmEnvironment } from '../../../src/service/pools/sbatch-options.ts'

it.each(['-J x', '-vJx', '--job=x', '--time 5', '-t5', '--arr=1-9', '-N2', '--nodes 1-4', '--wait', '-c1 : -c2'])(
  'rejects %s',
  line => {
    const refusal = expect.objectContaining({ code: 'NS_E_USAGE' }) as Error
    expect(() => checkSbatchOptions(line.split(' '))).toThrow(refusal)
  }
)

it('accepts options that only resemble reserved ones', () => {
  const line = '-N1 --nodes=1 -N 1 -n4 -ptest -A team --tmp=1G --nodelist=a --wait-all-nodes=1 --exclusive --comment=-J'
  expect(() => checkSbatchOptions(line.split(' '))).not.toThrow()
})

it('keeps modules and site defaults, but no filters or variables of an enclosing allocation', () => {
  const kept = { PATH: '/bin', LD_LIBRARY_PATH: '/opt/lib', SBATCH_ACCOUNT: 'lab', SLURM_CONF: '/opt/slurm.conf' }
  const dropped = { SLURM_MEM_PER_CPU: '1', SBATCH_WAIT: '1', SQUEUE_PARTITION: 'gpu', TMPDIR: '/scratch/1' }
  expect(slurmEnvironment({ ...kept, ...dropped, SBATCH_CLUSTERS: 'b' })).toEqual({ ...kept, SLURM_CLUSTERS: 'b' })
})
