/** Commands that print a file in a form that the comparator reads. Each is tested with the real tool. */
export interface ThroughCommands {
  readonly title: string
  /** what stays unverified */
  readonly omits: string
  /** alternatives, by the tool that the app's image must have */
  readonly commands: Readonly<Record<string, string>>
}

/** The lines that the commands for text leave out. */
export const LINE_FILTERS = {
  vcf: /^##/,
  comments: /^#/,
  dates: /\b(date|time|elapsed|created)|[0-9]:[0-9]{2}:[0-9]{2}/i
} as const

const python = (modules: string, code: string): string => `python3 -c 'import sys,${modules};${code}' {}`
const arrays = (modules: string, values: string): string =>
  python(`numpy,${modules}`, `f=sys.argv[1];numpy.savez(sys.stdout.buffer,${values})`)
const json = (modules: string, code: string): string =>
  python(
    `json,${modules}`,
    `${code};print(json.dumps(d,default=lambda x:x.tolist() if hasattr(x,"tolist") else str(x)))`
  )

// Without -a, grep stops printing at the first byte that is not text. With -l, ncdump wraps no lines by their length.
export const THROUGH_COMMANDS = {
  hdf5: {
    title: 'HDF5',
    omits: '',
    commands: {
      h5dump: 'h5dump -y -w 1 -m %.17e {}',
      h5py: json(
        'h5py',
        'f=h5py.File(sys.argv[1]);d=[dict(f.attrs)];' +
          'f.visititems(lambda k,v:d.append({k:[dict(v.attrs),hasattr(v,"shape") and v[()]]}))'
      )
    }
  },
  netcdf: {
    title: 'NetCDF',
    omits: 'the history, and with netCDF4 all global attributes',
    commands: {
      ncdump: "ncdump -l 100000000 -p 9,17 {} | grep -avE '^\\s+(:history = |\\s\\s\"[A-Z][a-z]{2} [A-Z][a-z]{2} )'",
      netCDF4: json('netCDF4', 'd={k:[vars(v),v[:]] for k,v in netCDF4.Dataset(sys.argv[1]).variables.items()}')
    }
  },
  fits: {
    title: 'FITS',
    omits: 'dates, checksums, comments and the history',
    commands: {
      astropy: json(
        'astropy.io.fits as a',
        'd=[{h.name:[{k:v for k,v in h.header.items() if k not in("DATE","CHECKSUM","DATASUM","HISTORY")},' +
          '{c:h.data[c] for c in h.data.names} if hasattr(h.data,"names") else h.data]} for h in a.open(sys.argv[1])]'
      )
    }
  },
  rds: {
    title: 'RDS',
    omits: 'the content of environments',
    commands: {
      Rscript:
        'Rscript -e \'f=function(x,n){if(is.double(x))writeLines(sprintf("%s: %.16e",n,unclass(x)))' +
        'else if(is.list(x))for(i in seq_along(unclass(x)))f(.subset2(x,i),c(names(x)[i],n)[1])' +
        'else if(!isS4(x))dput(x);a=attributes(x);for(k in names(a))f(a[[k]],k)};' +
        'f(readRDS(commandArgs(TRUE)),"x")\' {}'
    }
  },
  matlab: {
    title: 'MATLAB',
    omits: 'the header',
    commands: { scipy: json('scipy.io', 'd=scipy.io.loadmat(sys.argv[1],simplify_cells=True);del d["__header__"]') }
  },
  nifti: {
    title: 'NIfTI',
    omits: 'the header, apart from the affine',
    commands: { nibabel: arrays('nibabel', 'data=nibabel.load(f).dataobj,affine=nibabel.load(f).affine') }
  },
  tiff: {
    title: 'TIFF with floats or several pages',
    omits: 'the tags',
    commands: { tifffile: arrays('tifffile', '*[s.asarray() for s in tifffile.TiffFile(f).series]') }
  },
  xlsx: {
    title: 'xlsx',
    omits: 'the dates of the workbook, and with openpyxl its formats and charts',
    commands: {
      openpyxl: python(
        'openpyxl',
        '[print(s.title,*r,sep="\\t") for s in openpyxl.load_workbook(sys.argv[1]) for r in s.values]'
      ),
      unzip: "unzip -p {} 'xl/*'"
    }
  },
  sqlite: {
    title: 'SQLite',
    omits: '',
    commands: {
      sqlite3: 'sqlite3 -readonly {} .dump',
      python3: python('sqlite3', 'print(*sqlite3.connect(sys.argv[1]).iterdump(),sep="\\n")')
    }
  },
  pdf: {
    title: 'PDF with a date',
    omits: 'the lines with its dates',
    commands: { grep: "grep -avE '^/(Creation|Mod)Date' {}" }
  },
  xz: { title: 'xz', omits: '', commands: { xz: 'xz -dc {}' } },
  zstd: { title: 'zstd', omits: '', commands: { zstd: 'zstd -dc {}' } },
  bzip2: { title: 'bzip2', omits: '', commands: { bzip2: 'bzip2 -dc {}' } },
  vcf: {
    title: 'VCF',
    omits: 'the lines that start with ##',
    commands: { grep: `grep -av '${LINE_FILTERS.vcf.source}' {}` }
  },
  'vcf.gz': {
    title: 'Compressed VCF',
    omits: 'the lines that start with ##',
    commands: { gzip: `gzip -dc {} | grep -av '${LINE_FILTERS.vcf.source}'` }
  },
  comments: {
    title: 'Text with comments',
    omits: 'the lines that start with #',
    commands: { grep: `grep -av '${LINE_FILTERS.comments.source}' {}` }
  },
  dates: {
    title: 'Text with a dated line',
    omits: 'the lines that match',
    commands: { grep: `grep -aviE '${LINE_FILTERS.dates.source}' {}` }
  }
} as const satisfies Readonly<Record<string, ThroughCommands>>

export type ThroughFormat = keyof typeof THROUGH_COMMANDS

/** The image's tools are unknown, so the command tries each alternative in turn. */
export function throughCommandOf(format: string): string | undefined {
  if (!Object.hasOwn(THROUGH_COMMANDS, format)) return undefined
  return Object.values(THROUGH_COMMANDS[format as ThroughFormat].commands).join(' || ')
}
