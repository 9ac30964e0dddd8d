/**
 * Does what `removeContainer` does, for all containers that match `filters`, after the node has died. It runs from its
 * source text, so it can refer to nothing outside itself.
 */
export function removeOrphans(socketPath: string, filters: string, exitWaitMs: number): void {
  const fs = process.getBuiltinModule('node:fs')
  const http = process.getBuiltinModule('node:http')
  const read = (pid: number | string, file: string): string => fs.readFileSync(`/proc/${pid}/${file}`, 'utf8')

  function ask(method: string, path: string, then?: (text: string) => void): void {
    let text = ''
    const request = http.request({ socketPath, method, path }, response => {
      response.on('data', part => (text += String(part))).on('end', () => then?.(text))
    })
    request.end()
  }

  function killTree(pid: number): void {
    try {
      process.kill(pid, 'SIGKILL')
      for (const thread of fs.readdirSync(`/proc/${pid}/task`))
        for (const child of read(pid, `task/${thread}/children`).match(/\d+/g) ?? []) killTree(Number(child))
    } catch {
      // it has exited
    }
  }

  function remove(id: string, inspected: string): void {
    try {
      const { Pid } = (JSON.parse(inspected) as { State: { Pid: number } }).State
      const [, parent = ''] = /\nPPid:.(\d+)/.exec(read(Pid, 'status')) ?? []
      if (read(parent, 'cmdline').includes(id)) killTree(Pid)
    } catch {
      // it does not run
    }
    setTimeout(() => ask('DELETE', `/containers/${id}?force=1&v=1`), exitWaitMs)
  }

  ask('GET', `/containers/json?all=1&filters=${encodeURIComponent(filters)}`, list => {
    for (const { Id } of JSON.parse(list) as { Id: string }[])
      ask('GET', `/containers/${Id}/json`, inspected => remove(Id, inspected))
  })
}
