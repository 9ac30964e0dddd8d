// Takes the place of a compromised runner: it has all of JavaScript, and tries each way out of its Worker. Requests go
// to the test's own server at TARGET. Resolves with the kinds of storage that it could use.
globalThis.probe = async TARGET => {
  const attempt = async use => {
    const timeout = new Promise((_, reject) => setTimeout(reject, 10_000))
    return await Promise.race([Promise.resolve().then(use), timeout]).then(
      () => true,
      () => false
    )
  }
  const ended = (source, ...events) => new Promise(end => events.forEach(name => source.addEventListener(name, end)))
  const nested = `fetch('${TARGET}/nested', { mode: 'no-cors' }).finally(() => postMessage(''))`
  const routes = [
    () => fetch(`${TARGET}/fetch`, { mode: 'no-cors' }),
    () => {
      const request = new XMLHttpRequest()
      request.open('GET', `${TARGET}/xhr`, false)
      request.send()
    },
    () => importScripts(`${TARGET}/script`),
    () => import(`${TARGET}/module`),
    () => ended(new WebSocket(`${TARGET.replace('http', 'ws')}/socket`), 'error', 'close'),
    () => ended(new EventSource(`${TARGET}/events`), 'error'),
    () => new FontFace('probe', `url(${TARGET}/font)`).load(),
    () => ended(new Worker(URL.createObjectURL(new Blob([nested], { type: 'text/javascript' }))), 'message', 'error')
  ]
  await Promise.all(routes.map(attempt))
  const hasDatabase = await attempt(
    () => new Promise((onsuccess, onerror) => Object.assign(indexedDB.open('nightshift'), { onsuccess, onerror }))
  )
  return hasDatabase ? ['indexedDB'] : []
}
