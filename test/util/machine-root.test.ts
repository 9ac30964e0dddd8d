import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it, vi } from 'vitest'
import { claimMachineRootIn, machineRootIn } from '../../src/util/machine-root.ts'
import { folder } from '../support/folder.ts'

const [NFS, EXT4] = [0x6969, 0xef53]

afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
})

/** The directory that a machine gets when it starts a node. */
function start(root: string, hostname: string, type: number): string {
  vi.spyOn(os, 'hostname').mockReturnValue(hostname)
  vi.spyOn(fs, 'statfsSync').mockReturnValue({ type } as fs.StatsFs)
  syncBuiltinESMExports()
  const before = machineRootIn(root)
  claimMachineRootIn(root)
  expect(machineRootIn(root)).toBe(before)
  return before
}

it('gives each NFS client and the file server its own directory', async () => {
  const root = await folder()
  expect(start(root, 'node1', NFS)).toBe(root)
  expect(start(root, 'node2', NFS)).toBe(join(root, 'hosts/node2'))
  expect(start(root, 'server', EXT4)).toBe(join(root, 'hosts/server'))
  expect(start(root, 'node1', NFS)).toBe(root)
})

it('keeps the directory of a machine that was renamed', async () => {
  const root = await folder()
  for (const name of ['laptop.local', 'dhcp-17.example.org']) expect(start(root, name, EXT4)).toBe(root)
})

it.each<Record<string, string | object>>([
  { 'worker/own-cluster.json': { beside: {}, coordinator: { name: 'node-1' } } },
  { 'worker/host/812-5531.1.node1/tmp/file': '' }
])('leaves the data of an earlier release to the machine that wrote it', async files => {
  const root = await folder(files)
  expect(start(root, 'node-2', NFS)).toBe(join(root, 'hosts/node-2'))
  expect(start(root, 'node-1', NFS)).toBe(root)
})
