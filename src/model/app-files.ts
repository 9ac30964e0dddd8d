/** Dotfiles in packages, such as `.libs`, are required and hold no user data. */
const PACKAGES = /(?:^|\/)(?:python-packages|site-packages|node_modules)\//

/** True for the app author's dotfiles, such as `.env`, which may hold secrets. */
export function isHiddenInApp(path: string): boolean {
  const [own = ''] = path.split(PACKAGES, 1)
  return /(^|\/)\./.test(own)
}
