// Builds the lab's public page into dist/lab-page. It uses no package.
import { copyFile } from 'node:fs/promises'
import { join } from 'node:path'
import { build } from 'rolldown'

export async function buildLabPage(root, dist) {
  const dir = join(dist, 'lab-page')
  await build({ cwd: root, input: 'src/lab-page/main.ts', platform: 'browser', output: { dir, minify: true } })
  for (const name of ['index.html', 'style.css']) await copyFile(join(root, 'src/lab-page', name), join(dir, name))
  await copyFile(join(root, 'src/dashboard/icon.svg'), join(dir, 'icon.svg'))
}
