import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Keeps Ray on loopback. Returns the `NAME=value` settings that it must run with. */
export async function prepareOfflineRay(home: string): Promise<readonly string[]> {
  // without this file Ray queries cloud metadata addresses, even with usage statistics off
  await writeFile(join(home, 'ray_bootstrap_config.yaml'), '{}\n')
  return [`HOME=${home}`, 'RAY_USAGE_STATS_ENABLED=0', 'RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER=0']
}
