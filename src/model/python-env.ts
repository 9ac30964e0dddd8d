/** Where a sandbox on another machine shows a job's Python environment. */
export const PYTHON_MOUNT_ROOT = '/.nightshift-python'

/** An installed distribution, or a module in site-packages that belongs to none. */
export interface PythonPackage {
  /** normalized as in PEP 503 */
  readonly name: string
  readonly version: string
  /** `direct`: from a path, URL or repository, so that its name means nothing to an index */
  readonly origin: 'index' | 'direct' | 'editable' | 'unowned'
  /** installed by the operating system or by conda */
  readonly isSystem: boolean
  /** of the sources of a pure wheel; otherwise empty */
  readonly digest: string
  readonly site: string
  /** its files and directories, relative to `site` */
  readonly roots: readonly string[]
  readonly scripts: readonly string[]
  /** top-level import names */
  readonly modules: readonly string[]
  /** with optional dependencies, which change what a package does when they are installed */
  readonly requires: readonly { readonly name: string; readonly isPlatformSpecific: boolean }[]
  /** what the import hook of an editable install points to */
  readonly sources: readonly string[]
}

/** The output of probe.py. */
export interface PythonInstallation {
  /** implementation and minor version, as uv names them: `cpython-3.12` */
  readonly interpreter: string
  readonly platform: string
  readonly executable: string
  readonly prefix: string
  readonly baseExecutable: string
  readonly basePrefix: string
  /** a venv or a conda environment */
  readonly isEnvironment: boolean
  /** site-packages, relative to a venv */
  readonly venvSite: string
  /** what .pth files and PYTHONPATH add to `sys.path` */
  readonly paths: readonly string[]
  readonly packages: readonly PythonPackage[]
  /** from pip's configuration files and variables */
  readonly pipOptions: Readonly<Record<string, string>>
}

export interface PythonPin extends Pick<PythonPackage, 'name' | 'version' | 'digest'> {
  /** an optional package is visible only where it has this version */
  readonly need: 'required' | 'same-platform' | 'optional'
}

export interface PackageIndexes {
  /** replaces PyPI */
  url?: string
  noIndex?: boolean
  readonly extraUrls: string[]
  /** URLs and absolute paths */
  readonly findLinks: string[]
}
