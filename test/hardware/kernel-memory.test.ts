import { expect, it } from 'vitest'
import { kernelBytes } from '../../src/runtime/hardware/kernel-memory.ts'

it('the memory of the kernel is what is neither free nor that of programs and files', () => {
  const files: Readonly<Record<string, string>> = {
    '/proc/meminfo': 'MemTotal: 9000 kB\nMemFree: 1600 kB\nActive: 1000 kB\nActive(anon): 700 kB\nInactive: 400 kB\n',
    // pages of 16 KiB
    '/proc/self/status': 'VmSize:\t  1600 kB\n',
    '/proc/self/statm': '101 20 10 5 0 50 0\n',
    // a virtual machine may have free memory that is in no zone yet
    '/proc/zoneinfo': '  nr_free_pages 50\n  nr_free_pages_blocks 64\n  pagesets\n    cpu: 0\n      count:  125\n',
    '/proc/spl/kstat/zfs/arcstats': `c_max 4 9999999\nsize 4 ${1000 * 1024}\ndata_size 4 5\n`
  }
  expect(kernelBytes(path => files[path] ?? '')).toBe(3000 * 1024)
  expect(kernelBytes(() => '')).toBe(0)
})
