import { NightshiftError } from '../../model/errors.ts'
import type { Variables } from '../../model/task.ts'

const ONE_WORKER = 'each allocation is one worker on one node; use --max-workers'
const LOGS = 'the pool keeps the logs; put --work-dir before the "--" to move them'

/** Options that would break the tracking of allocations: long names, short letters and the remedy. */
const RESERVED: readonly (readonly [names: readonly string[], letters: string, remedy: string])[] = [
  [['time', 'time-min'], 't', 'put --time-limit before the "--" instead'],
  [['job-name'], 'J', 'the pool finds its allocations by their name; use --comment for a label'],
  [['array', 'nodes'], 'aN', ONE_WORKER],
  [['output', 'error', 'chdir'], 'oeD', LOGS],
  [['clusters'], 'M', 'set SLURM_CLUSTERS for "pool add" instead, so that it applies to squeue and scancel too'],
  [['wrap', 'wait', 'requeue', 'test-only', 'quiet', 'uid', 'help', 'usage', 'version'], 'WQhV', 'leave it out']
]

/** @throws NS_E_USAGE for an option that the pool must control. Slurm itself checks the others. */
export function checkSbatchOptions(options: readonly string[]): void {
  for (const [i, option] of options.entries()) {
    if (/^(-N|--nodes=)1$/.test(option) || (/^(-N|--nodes)$/.test(option) && options[i + 1] === '1')) continue
    // getopt accepts abbreviations, and a letter after others that take no value
    const long = /^--([^=]+)/.exec(option)?.[1]
    const letter = /^-[HOsv]*(\w)/.exec(option)?.[1]
    const reserved = RESERVED.find(([names, letters]) =>
      long === undefined ? letter !== undefined && letters.includes(letter) : names.some(name => name.startsWith(long))
    )
    const remedy = option === ':' ? ONE_WORKER : reserved?.[2]
    if (remedy !== undefined)
      throw new NightshiftError('NS_E_USAGE', `a pool cannot take the sbatch option ${option}`, { remedy })
  }
}

const DROPPED_VARIABLE = new RegExp(
  `^(${[
    // they describe an enclosing allocation
    'SLURM_(?!(CONF|CONF_SERVER|CLUSTERS|JWT|HINT)$).*|SLURMD_.*|(CUDA|ROCR|HIP)_VISIBLE_DEVICES|GPU_DEVICE_ORDINAL',
    // as filters they would hide allocations
    '(SQUEUE|SCANCEL|SINFO)_.*',
    'SBATCH_(ARRAY_INX|WAIT|ERROR|INPUT|REQUEUE|CLUSTERS)',
    // they describe the login session
    'TMPDIR|TMP|TEMP|HOSTNAME|PWD|DISPLAY|XDG_RUNTIME_DIR|(SSH|DBUS|NIGHTSHIFT)_.*'
  ].join('|')})$`
)

/** The environment of Slurm's commands, and through sbatch of the workers. Defaults such as SBATCH_ACCOUNT stay. */
export function slurmEnvironment(shell: Variables): Variables {
  const kept = Object.fromEntries(Object.entries(shell).filter(([name]) => !DROPPED_VARIABLE.test(name)))
  const clusters = shell['SBATCH_CLUSTERS']
  return clusters === undefined ? kept : { ...kept, SLURM_CLUSTERS: clusters }
}
