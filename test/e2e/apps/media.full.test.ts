import { execFileSync } from 'node:child_process'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { Sandbox } from '../../data/engines/sandboxed.ts'
import { CommandFolder } from '../../support/command.ts'

/** 20 s of a tone that pauses for a second every five. */
const TALK = [
  ...['-f', 'lavfi', '-i', 'sine=frequency=440:duration=20:sample_rate=8000'],
  ...['-af', "volume='if(lt(mod(t,5),4),1,0)':eval=frame", '-c:a', 'pcm_s16le']
]

describe('audio and video engines', () => {
  let dir = ''
  let sandbox: Sandbox
  let talk: Buffer

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-media-'))
    ffmpeg(...TALK, join(dir, 'talk.wav'))
    talk = await readFile(join(dir, 'talk.wav'))
    sandbox = await Sandbox.open()
  })
  afterAll(async () => {
    await sandbox.close()
    await rm(dir, { recursive: true, force: true })
  })

  function ffmpeg(...args: string[]): string {
    return execFileSync('ffmpeg', ['-v', 'error', '-y', ...args], { encoding: 'utf8' })
  }

  /** Hashes all audio samples, or all frames with their timestamps. */
  async function content(file: Uint8Array, stream: 'a' | 'v'): Promise<string> {
    const path = join(dir, `${Math.random()}`)
    await writeFile(path, file)
    return ffmpeg('-i', path, '-map', `0:${stream}:0`, '-f', stream === 'v' ? 'framemd5' : 'md5', '-')
  }

  it('audio round-trips through a whole job', async () => {
    const work = await CommandFolder.make()
    try {
      await work.run(['app', 'new', 'copy'])
      const script =
        'import os, shutil\n' +
        "shutil.copy(os.environ['TASK_DIR'] + '/data.bin', os.environ['TASK_RESULTS_DIR'] + '/out.wav')\n"
      await writeFile(join(work.dir, 'copy/app/main.py'), script)
      const job = [
        'job',
        'run',
        '--app',
        'copy',
        '--input',
        join(dir, 'talk.wav'),
        '--out',
        'result',
        '--local-cluster',
        '1'
      ]
      const engines = ['--partitioner', 'audio-silence', '--param', 'partitioner.every=4', '--assembler', 'audio']
      const ran = await work.run([...job, ...engines])
      expect(ran.code, ran.stderr).toBe(0)
      expect(await content(await readFile(join(work.dir, 'result/talk.wav')), 'a')).toBe(await content(talk, 'a'))
    } finally {
      await work.remove()
    }
  })
})
