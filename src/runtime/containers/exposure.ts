import type { Exposure } from '../../model/task.ts'

/**
 * Containers can cause unaccounted, unkillable kernel work: many inotify watches on one file saturate all cores.
 * Seccomp cannot tell this denial of service from normal use, so the owner must opt in.
 */
export const CONTAINERS_NOT_OPTED_IN: Exposure = {
  text: 'a hostile container can freeze the machine, and its owner has not agreed to that risk',
  remedy:
    'start the node with --containers-of-others, if its machine can be reset without loss ' +
    '(after "up" or "join": "nightshift service install ROLE --containers-of-others")'
}

/** Docker eventually kills any container. Under Podman the node must do it; see `killProcesses`. */
export const CONTAINERS_UNKILLABLE: Exposure = {
  text: "the node cannot kill the processes of Podman's containers here, so one could outlive its task",
  remedy: 'use Docker, or run the node on the same Linux host as Podman, outside of a container'
}

/**
 * Undefined if containers are safe for untrusted apps. That requires kernel memory accounting, because polling cannot
 * see pipes, sockets and anonymous files.
 * @param countsMemory whether containers get a cgroup memory limit
 */
export function exposureToContainers(countsMemory: boolean): Exposure | undefined {
  if (countsMemory) return undefined
  return {
    text: 'the kernel does not count all their memory here, so an app could exceed its limit',
    remedy:
      'run the node with Docker or Podman on cgroup v2 (rootless: with the systemd driver), ' +
      'or with --engine none as a user who may create cgroups'
  }
}
