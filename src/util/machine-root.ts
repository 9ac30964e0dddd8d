// Machines that share a home directory must not share a node. The first one keeps the data directory itself;
// each other one gets hosts/HOSTNAME below it. A different hostname alone does not mean a different
// machine, because laptops and containers change theirs: the directory must also be shared.
import { existsSync, mkdirSync, readdirSync, readlinkSync, statfsSync, writeFileSync } from 'node:fs'
import os from 'node:os'
import { join } from 'node:path'
import { orUndefined } from './fallible.ts'
import { readBootId, tryReadJson, tryReadText } from './try-read.ts'

/** Holds the hostname of the first machine. */
const CLAIM = 'hostname'
const HOSTS = 'hosts'

/** `f_type` of statfs(2) on Linux. */
const NETWORK_FILE_SYSTEMS = {
  nfs: 0x6969,
  cifs: 0xff534d42,
  smb2: 0xfe534d42,
  afs: 0x5346414f,
  ceph: 0x00c36400,
  lustre: 0x0bd00bd0,
  gpfs: 0x47504653,
  beegfs: 0x19830326,
  panfs: 0xaad7aaea,
  gfs2: 0x01161970,
  ocfs2: 0x7461636f
}

export function safeHostname(): string {
  return os.hostname().replaceAll(/[^\w.-]|^\./g, '_')
}

/** The directory for the nodes of this machine: `root`, or one below it. */
export function machineRootIn(root: string): string {
  const own = join(root, HOSTS, safeHostname())
  return existsSync(own) || (isOfOtherHost(root) && isSharedRoot(root)) ? own : root
}

/** The directories of the other machines that share `root`. */
export function otherMachineRootsIn(root: string): { readonly host: string; readonly root: string }[] {
  const later = orUndefined(() => readdirSync(join(root, HOSTS))) ?? []
  const all = [
    { host: tryReadText(join(root, CLAIM)) ?? 'another host', root },
    ...later.map(host => ({ host, root: join(root, HOSTS, host) }))
  ]
  const own = machineRootIn(root)
  return all.filter(other => other.root !== own)
}

/** Makes the choice of `machineRootIn` permanent. Of machines that do this at the same time, one gets `root`. */
export function claimMachineRootIn(root: string): void {
  mkdirSync(root, { recursive: true, mode: 0o700 })
  const isShared = isSharedRoot(root)
  // This also marks the directory as shared for the file server, where it looks local.
  if (isShared) mkdirSync(join(root, HOSTS), { recursive: true, mode: 0o700 })
  try {
    if (machineRootIn(root) === root && tryReadText(join(root, CLAIM)) !== safeHostname())
      writeFileSync(join(root, CLAIM), `${safeHostname()}\n`, { flag: isShared ? 'wx' : 'w', mode: 0o600 })
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
  }
  mkdirSync(machineRootIn(root), { recursive: true, mode: 0o700 })
}

export function isSharedRoot(root: string): boolean {
  if (existsSync(join(root, HOSTS))) return true
  if (process.platform !== 'linux') return false
  const type = orUndefined(() => statfsSync(root).type) ?? 0
  return Object.values(NETWORK_FILE_SYSTEMS).includes(type) || (isOfOtherHost(root) && runsInOtherContainer(root))
}

function isOfOtherHost(root: string): boolean {
  const claimed = tryReadText(join(root, CLAIM))
  if (claimed !== undefined) return claimed !== safeHostname()
  // Stored data can lack it. `up` noted the hostname, and a worker ends its scratch directory's name with it.
  const cluster = tryReadJson<{ beside?: object; coordinator?: { name: string } }>(
    join(root, 'worker', 'own-cluster.json')
  )
  const names = orUndefined(() => readdirSync(join(root, 'worker', 'host')))?.map(name => name.split('.')[2]) ?? []
  if (cluster?.beside !== undefined) names.push(cluster.coordinator?.name)
  const tags = names.flatMap(name => name?.replaceAll(/\W/g, '') ?? [])
  return tags.length > 0 && !tags.includes(os.hostname().replaceAll(/\W/g, ''))
}

/** Whether a node of `root` runs on this kernel in another UTS namespace. */
function runsInOtherContainer(root: string): boolean {
  const namespaceOf = (pid: number): string | undefined => orUndefined(() => readlinkSync(`/proc/${pid}/ns/uts`))
  return ['coordinator', 'worker'].some(role => {
    const { pid = 0, boot } = tryReadJson<{ pid?: number; boot?: string }>(join(root, role, 'api.json')) ?? {}
    const isNode = tryReadText(`/proc/${pid}/cmdline`)?.split('\0').includes(role) === true
    return isNode && boot === readBootId() && namespaceOf(pid) !== namespaceOf(process.pid)
  })
}
