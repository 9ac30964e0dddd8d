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
  /** of all files that its wheel recorded; empty for a system package */
  readonly contents: string
  /** the platform tags of its wheel, such as `any` or `manylinux_2_28_x86_64` */
  readonly wheelPlatform: string
  readonly fileCount: number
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
  /** implementation and minor version, as uv names them: `cpython-3.15` */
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

/**
 * A package that other machines need in the caller's version. A name and a version do not identify it: anyone can
 * publish them on a public index. So a pin also carries evidence of its origin.
 */
export interface PythonPin
  extends
    Pick<PythonPackage, 'name' | 'version' | 'digest'>,
    Partial<Pick<PythonPackage, 'contents' | 'wheelPlatform'>>,
    PackageOrigin {
  /** an optional package is visible only where it has this version */
  readonly need: 'required' | 'same-platform' | 'optional'
}

/** What a project's files say about one version of a package. */
export interface PackageOrigin {
  /** the only index that may be asked for it */
  readonly index?: PackageIndex
  /** of its wheels and source archive, as `sha256:HEX` */
  readonly hashes?: readonly string[]
  /** false if the project neither names it nor a package that depends on it */
  readonly isDeclared?: boolean
}

export interface PackageIndex {
  readonly url: string
  /** uv takes its login from `UV_INDEX_NAME_USERNAME` and `UV_INDEX_NAME_PASSWORD` */
  readonly name?: string
}

export interface PackageIndexes {
  /** replaces PyPI */
  url?: string
  noIndex?: boolean
  readonly extraUrls: string[]
  /** URLs and absolute paths */
  readonly findLinks: string[]
  /** the names of indexes, by URL */
  names?: Record<string, string>
}
