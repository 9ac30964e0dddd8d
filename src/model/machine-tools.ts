import { type Reason, reason } from './reasons.ts'

/** Programs and modules available to the owner's host apps. */
export interface MachineTools {
  readonly programs: ReadonlySet<string>
  /** modules that its Python can import */
  readonly pythonModules: ReadonlySet<string>
  /** installs packages, e.g. `apt install`; empty when unknown */
  readonly installCommand: string
}

/** What an app of platform `host` must find on a machine. */
export interface ToolNeeds {
  readonly programs: readonly string[]
  readonly pythonModules: readonly string[]
}

/** The missing tools and how to install them, if any. */
export function missingTools(needs: ToolNeeds, tools: MachineTools, machine: string): Reason | undefined {
  const programs = needs.programs.filter(name => !tools.programs.has(name))
  const modules = needs.pythonModules.filter(name => !tools.pythonModules.has(name.split('.')[0] ?? name))
  if (programs.length === 0 && modules.length === 0) return undefined
  const install = [
    ...(programs.length === 0
      ? []
      : [
          `${tools.installCommand || 'install'} ${[...new Set(programs.map(name => PACKAGES[name] ?? name))].join(' ')}`
        ]),
    ...(modules.length === 0
      ? []
      : [`python3 -m pip install ${[...new Set(modules.map(name => DISTRIBUTIONS[name] ?? name))].join(' ')}`])
  ]
  const missing = [...programs, ...modules.map(name => `Python module ${name}`)].join(' and no ')
  return reason('PROGRAM_MISSING', `machine ${machine} has no ${missing}: ${install.join('; ')}`)
}

/** Package names that differ from the program name. */
const PACKAGES: Readonly<Record<string, string>> = {
  convert: 'imagemagick',
  magick: 'imagemagick',
  mogrify: 'imagemagick',
  identify: 'imagemagick',
  ffprobe: 'ffmpeg',
  pdftotext: 'poppler-utils',
  pdftoppm: 'poppler-utils',
  tesseract: 'tesseract-ocr',
  gs: 'ghostscript',
  soffice: 'libreoffice',
  rg: 'ripgrep',
  Rscript: 'r-base-core',
  node: 'nodejs'
}

/** Python distribution names that differ from the module name. */
const DISTRIBUTIONS: Readonly<Record<string, string>> = {
  PIL: 'pillow',
  cv2: 'opencv-python-headless',
  sklearn: 'scikit-learn',
  yaml: 'pyyaml',
  bs4: 'beautifulsoup4',
  skimage: 'scikit-image',
  dateutil: 'python-dateutil',
  fitz: 'pymupdf'
}
