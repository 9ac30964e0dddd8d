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

/** More lines with a date are data, not a header. */
export const MAX_DATED_LINES = 8

const python = (modules: string, code: string): string => `python3 -c 'import sys,${modules};${code}' {}`
const arrays = (modules: string, values: string): string =>
  python(`numpy,${modules}`, `f=sys.argv[1];numpy.savez(sys.stdout.buffer,${values})`)
/**
 * Prints `d`. It fails on a value of an unknown type, whose text could leave out its content.
 * @param types converts the format's own types of `x`, as in "A if B else "
 */
const json = (modules: string, code: string, types = ''): string =>
  python(
    `json,${modules}`,
    `${code};print(json.dumps(d,default=lambda x:${types}x.tolist() if hasattr(x,"tolist") else ` +
      '[x.real,x.imag] if type(x)is complex else x.decode("latin1")))'
  )
/** A pipe has only the status of its last program, so the first one also runs alone. */
const piped = (first: string, filter: string): string => `${first} >/dev/null && ${first} | ${filter}`

/**
 * `f` prints a value `x` under its name `n`, then its attributes: doubles with all their digits, lists by element.
 * The command is this text without line breaks and indentation. Manifests and receipts store it, so it must not change.
 */
const PRINT_RDS = `
f=function(x,n){
  if(is.double(x))
    writeLines(sprintf("%s: %.16e",n,unclass(x)))
  else if(is.list(x))
    for(i in seq_along(unclass(x)))
      f(.subset2(x,i),c(names(x)[i],n)[1])
  else if(typeof(x)!="S4")
    dput(if(isS4(x)&&is.atomic(x))\`attributes<-\`(asS4(x,F,F),NULL)else x);
  a=attributes(x);
  dput(list(if(is.list(x))length(unclass(x)),names(a)));
  for(k in names(a))
    f(a[[k]],k)
};
f(readRDS(commandArgs(TRUE)),"x")`

// Without -a, grep stops printing at the first byte that is not text. With -l, ncdump wraps no lines by their length.
export const THROUGH_COMMANDS = {
  hdf5: {
    title: 'HDF5',
    omits: '',
    commands: {
      h5dump: 'h5dump -y -w 1 -m %.17e {}',
      h5py: json(
        'h5py as h',
        'f=h.File(sys.argv[1]);d=[dict(f.attrs)];' +
          'links=lambda g:[[k,vars(g.get(k,getlink=True))] for k in g];d+=links(f);' +
          'f.visititems(lambda k,v:d.append({k:[dict(v.attrs),' +
          'links(v) if type(v)is h.Group else v[()] if type(v)is h.Dataset else str(v.dtype)]}))',
        'f[x].name if type(x)is h.Reference else str(x) if type(x)is h.Empty else '
      )
    }
  },
  netcdf: {
    title: 'NetCDF',
    omits: 'the history, and with netCDF4 all global attributes',
    commands: {
      // only attributes are indented with tabs
      ncdump: piped(
        'ncdump -l 100000000 -p 9,17 {}',
        "grep -avE '^ *[[:cntrl:]]+(:history = |\"[A-Z][a-z]{2} [A-Z][a-z]{2} )'"
      ),
      netCDF4: json(
        'netCDF4',
        'walk=lambda g:{**{k:[vars(v),v.dimensions,v[:]] for k,v in g.variables.items()},' +
          '**{k:[vars(v),walk(v)] for k,v in g.groups.items()}};d=walk(netCDF4.Dataset(sys.argv[1]))'
      )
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
    commands: { Rscript: `Rscript -e '${PRINT_RDS.replaceAll(/\n */g, '')}' {}` }
  },
  matlab: {
    title: 'MATLAB',
    omits: 'the header',
    commands: {
      scipy: json(
        'scipy.io',
        'd=scipy.io.loadmat(sys.argv[1],simplify_cells=True);del d["__header__"]',
        '[x.shape,x.tocoo().row,x.tocoo().col,x.tocoo().data] if hasattr(x,"tocoo") else ' +
          'vars(x) if hasattr(x,"_fieldnames") else '
      )
    }
  },
  nifti: {
    title: 'NIfTI',
    omits: 'the header, apart from the affine',
    commands: { nibabel: arrays('nibabel', 'data=nibabel.load(f).dataobj,affine=nibabel.load(f).affine') }
  },
  tiff: {
    title: 'TIFF with floats or several pages',
    omits: 'the tags',
    commands: { tifffile: arrays('tifffile', '*[l.asarray() for s in tifffile.TiffFile(f).series for l in s.levels]') }
  },
  xlsx: {
    title: 'xlsx',
    omits: 'the dates of the workbook, and with openpyxl all but the formulas and values of cells',
    commands: {
      openpyxl: python(
        'openpyxl',
        'print(*["\\t".join([s.title,*[repr(getattr(c,"text",c)) for c in r]]) for stored in(False,True) ' +
          'for s in openpyxl.load_workbook(sys.argv[1],data_only=stored) for r in s.values],sep="\\n")'
      ),
      unzip: "unzip -p {} 'xl/*'"
    }
  },
  sqlite: {
    title: 'SQLite',
    omits: 'the pragmas, and text after a null byte',
    // A database in WAL mode opens in a read-only directory only as immutable. A dump with errors ends in ROLLBACK.
    commands: {
      sqlite3: "sqlite3 'file:/dev/stdin?immutable=1' .dump <{} | awk '{print;last=$0}END{exit last!=\"COMMIT;\"}'",
      python3: python(
        'sqlite3,pathlib',
        'f=pathlib.Path(sys.argv[1]).absolute().as_uri();' +
          'print(*sqlite3.connect(f+"?immutable=1",uri=True).iterdump(),sep="\\n")'
      )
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
    commands: { gzip: piped('gzip -dc {}', `grep -av '${LINE_FILTERS.vcf.source}'`) }
  },
  comments: {
    title: 'Text with comments',
    omits: 'the lines that start with #',
    commands: { grep: `grep -av '${LINE_FILTERS.comments.source}' {}` }
  },
  dates: {
    title: 'Text with a dated line',
    omits: `the lines that match, and fails if there are more than ${MAX_DATED_LINES}`,
    commands: {
      grep:
        `p='${LINE_FILTERS.dates.source}'; ` + `[ $(grep -aciE "$p" {}) -le ${MAX_DATED_LINES} ] && grep -aviE "$p" {}`
    }
  }
} as const satisfies Readonly<Record<string, ThroughCommands>>

export type ThroughFormat = keyof typeof THROUGH_COMMANDS

/** The image's tools are unknown, so the command tries each alternative in turn. */
export function throughCommandOf(format: string): string | undefined {
  if (!Object.hasOwn(THROUGH_COMMANDS, format)) return binaryCommandOf(format)
  return Object.values(THROUGH_COMMANDS[format as ThroughFormat].commands).join(' || ')
}

/** Such as "binary f8 after Binary:". It comes from untrusted files, so it admits nothing that a shell evaluates. */
const BINARY_FORMAT = /^binary(?: (f[48]))?(?: from ([1-7]))?(?: after ([\w :#-]{1,40}))?$/

/** Prints floating-point numbers as text, after the lines of a header that have no date. */
function binaryCommandOf(format: string): string | undefined {
  const [, type, offset, headerEnd] = BINARY_FORMAT.exec(format) ?? []
  const od = type && `od -An -v -t${type} -w${type.slice(1)}`
  if (headerEnd === undefined) return od && `${od}${offset === undefined ? '' : ` -j${offset}`} {}`
  const header = `sed '/^${headerEnd}$/q' {} | grep -aviE '${LINE_FILTERS.dates.source}'`
  return `${header} && sed '1,/^${headerEnd}$/d' {}${od === undefined ? '' : ` | ${od}`}`
}
