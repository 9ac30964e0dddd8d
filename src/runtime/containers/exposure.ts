import type { Exposure } from '../../model/task.ts'

/**
 * A container talks to the kernel, which does some work for it that no limit counts and no signal ends: by very many
 * watches on one file it holds all cores. No filter tells that from honest use, so the owner has to take the risk.
 */
export const NOT_OPENED: Exposure = {
  text: 'a hostile container can make the machine stand still, and its owner has not agreed to that risk',
  remedy:
    'start the node with --containers-of-others, if its machine can be reset without loss ' +
    '(after "up" or "join": "nightshift service install ROLE --containers-of-others")'
}

/** Docker ends any container after a while. Under Podman the node has to, see `killProcesses`. */
export const OUT_OF_REACH: Exposure = {
  text: "the node cannot end the processes of Podman's containers here, so one could run on after its task",
  remedy: 'use Docker, or run the node on the Linux of Podman itself, outside of a container'
}

/**
 * Undefined where the kernel holds containers well enough for apps of strangers. It has to count their memory: what
 * they keep in pipes, sockets and files without a name cannot be measured from outside.
 * @param countsMemory whether containers get a control group with a limit
 */
export function exposureToContainers(countsMemory: boolean): Exposure | undefined {
  if (countsMemory) return undefined
  return {
    text: 'the kernel does not count all their memory here, so an app could take more than it is lent',
    remedy:
      'run the node with Docker or Podman on version 2 of control groups (a rootless one by way of systemd), ' +
      'or with --engine none as a user who may make control groups'
  }
}
