import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'

/** Expected frame count and duration of the two videos. */
const VIDEOS = { bikes: [250, 10], bunny: [132, 5.28] }

export async function check({ dir, out, library: sharp }) {
  const table = []
  const checks = []
  for (const [name, [pictures, seconds]] of Object.entries(VIDEOS)) {
    const { width, height, nb_read_frames: frames, duration } = JSON.parse(await readFile(join(out, `${name}.json`), 'utf8')).streams[0]
    const thumbnail = await sharp(join(out, `${name}.jpg`)).stats()
    const [before, after] = await Promise.all([join(dir, 'input', `${name}.mp4`), join(out, `${name}.mp4`)].map(async path => (await stat(path)).size))
    table.push({ video: name, size: `${width} × ${height}`, pictures: frames, seconds: Number(duration).toFixed(2), before, after })
    checks.push(
      { what: `${name} has all its ${pictures} frames, ${height} high, and lasts as long`, holds: Number(frames) === pictures && height === 240 && Math.abs(duration - seconds) < 0.1 },
      { what: `its thumbnail shows something`, holds: thumbnail.entropy > 3 }
    )
  }
  return {
    table,
    files: Object.keys(VIDEOS).flatMap(name => [
      { path: `${name}.mp4`, about: 'the video' },
      { path: `${name}.jpg`, about: 'its thumbnail' }
    ]),
    checks
  }
}
