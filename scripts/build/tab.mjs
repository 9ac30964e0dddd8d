// Builds the worker for browser tabs into dist/tab/. package.json's "imports" choose the twins by the browser platform.
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { rolldown } from 'rolldown'

/** A sandboxed frame can start only a classic Worker, so only the page's part is a module. */
export const TAB_PROGRAMS = {
  'lender.js': 'src/tab/lender.ts',
  'worker.js': 'src/tab/worker-main.ts',
  'wasm-runner.js': 'src/runtime/runner/wasm-runner.ts',
  'python-runner.js': 'src/runtime/runner/python-runner.ts'
}

/**
 * @param {string} root the project directory
 * @param {string} dist
 * @returns {Promise<string[]>} absolute paths of all bundled modules
 */
export async function buildTab(root, dist) {
  const dir = join(dist, 'tab')
  await mkdir(dir, { recursive: true })
  await writeFile(join(dir, 'frame.html'), await readFile(join(root, 'src/tab/frame.html')))
  const built = Object.entries(TAB_PROGRAMS).map(async ([name, input]) => {
    const bundle = await rolldown({
      cwd: root,
      input,
      platform: 'browser',
      moduleTypes: { '.py': 'text' },
      // Pyodide imports these only when it runs under Node.
      external: (id, importer) => /^(node:|ws$)/.test(id) && importer?.includes('/node_modules/pyodide/') === true,
      onLog: (level, log, report) => (log.id?.includes('/node_modules/pyodide/') ? undefined : report(level, log)),
      // Pyodide also computes a default location for its files, which python-host.browser.ts overrides.
      transform: { define: { 'import.meta.url': '"http://files.invalid/"' } }
    })
    const format = name === 'lender.js' ? 'esm' : 'iife'
    const { output } = await bundle.write({
      file: join(dir, name),
      format,
      strict: true,
      codeSplitting: false,
      minify: true
    })
    await bundle.close()
    return output[0].moduleIds
  })
  return (await Promise.all(built)).flat()
}
