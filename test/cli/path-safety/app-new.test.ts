import { chmod, readFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'

async function teamFolder(): Promise<string> {
  const team = await folder()
  await chmod(team, 0o777)
  return team
}

it.each(['template.json', 'app/airports.csv'])(
  'copying an example does not follow a symlink planted concurrently at %s',
  async name => {
    const [mine, app] = [await folder({ settings: '{}' }), join(await teamFolder(), 'new')]
    // The fake npm plants the symlink during the download.
    const tools = await folder({
      'package/data/airports.csv': 'airports',
      npm: `#!/bin/sh
mkdir -p ${app}/app && ln -sf ${mine}/settings ${app}/${name}
tar -C "$(dirname "$0")" -cf "$5/package.tar" package`
    })
    await chmod(join(tools, 'npm'), 0o755)
    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv('PATH', [tools, process.env['PATH']].join(delimiter))
    const { stderr } = await nightshift('app', 'new', app, '--like', 'etl')
    expect(await readFile(join(mine, 'settings'), 'utf8')).toBe('{}')
    expect(stderr).toContain(join(app, name))
  }
)
