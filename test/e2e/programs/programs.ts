// Other people's programs, each with the line that its users would write. inputs/NAME has its files, and images/IMAGE
// the recipe of its image.

export interface Program {
  readonly name: string
  readonly image: string
  /** what follows `nightshift map --image IMAGE --trust open` */
  readonly line: string
  /** fewer than there are volunteers, so that one may get none */
  readonly hasFewChunks?: true
  /** a shell line that makes one change which matters in the field. It runs after the command, which is in "$@" */
  readonly forgery: string
  /** the volunteers of some CPU cannot be paid, because they really get another result */
  readonly isChaotic?: true
  /** Some CPUs change a last digit in a way that `map --test` cannot imitate. */
  readonly hasUnseenDifferences?: true
}

const python = (code: string): string => `python3 -c 'import glob; ${code}'`

export const PROGRAMS: readonly Program[] = [
  {
    name: 'povray',
    image: 'tools',
    line: '--grid clock=0,0.2,0.4,0.6 -- povray scene.pov +W96 +H72 -D +K{clock} +Oframe{#}.png',
    // an object is missing
    forgery: '"$@" Declare=WithoutMarble=1'
  },
  {
    name: 'hmmer',
    image: 'tools',
    line: "'query*.fa' -- phmmer --tblout {.}.tbl {} proteins.fa",
    // a hit is missing
    forgery: "sed -i '/^p._3 /d' ./*.tbl"
  },
  {
    name: 'minimap2',
    image: 'tools',
    line: "'reads*.fa' -- 'minimap2 -a reference.fa {} >{.}.sam'",
    // a read is on the other strand
    forgery: "sed -i 's/^read4\\t0\\t/read4\\t16\\t/' ./*.sam"
  },
  {
    name: 'vina',
    image: 'tools',
    line: "'ligand?.pdbqt' -- vina --receptor receptor.pdbqt --ligand {} --config box.txt --seed 1 --out {.}_out.pdbqt",
    // the best pose binds far more strongly
    forgery: "sed -i '2s/-[0-9]\\./-9./' ./*_out.pdbqt",
    isChaotic: true
  },
  {
    name: 'ode',
    image: 'tools',
    line: "--grid drive=1.15,1.2,1.25,1.5 -- '(echo drive = {drive}; cat pendulum.ode) | ode >orbit{#}.txt'",
    // the pendulum ends at rest
    forgery: "sed -i 's/^1000 .*/1000 0 0/' orbit*.txt",
    isChaotic: true
  },
  {
    name: 'meep',
    image: 'physics',
    line: '--grid core=9,10,11,12 -- meep core={core} waveguide.ctl',
    // the source is detuned by 1 %
    forgery: 'sed s/0.15/0.1515/ waveguide.ctl >/tmp/other.ctl; "$1" "$2" /tmp/other.ctl'
  },
  {
    name: 'nco',
    image: 'physics',
    line: "'month?.nc' -- ncap2 -s 'es=6.112*exp(17.67*(T-273.15)/(T-29.65))' {} {.}_es.nc",
    // one cell is 5 % more humid
    forgery: "for file in ./*_es.nc; do ncap2 -h -O -s 'es(0,3)=1.05*es(0,3)' $file $file; done"
  },
  {
    name: 'r',
    image: 'r',
    line: '-- Rscript fit.R ::: 1 2',
    hasFewChunks: true,
    // an effect changes its sign
    forgery: `Rscript -e 'f <- Sys.glob("*.rds"); x <- readRDS(f); x$coefficients[7, 1] <- -x$coefficients[7, 1]; saveRDS(x, f)'`
  },
  {
    name: 'torch',
    image: 'torch',
    line: '-- python3 train.py ::: 1 2',
    hasFewChunks: true,
    // one weight is changed
    forgery: python(
      'import torch; [f] = glob.glob("*.pt"); s = torch.load(f); s["0.weight"][3, 5] += 0.05; torch.save(s, f)'
    )
  },
  {
    name: 'skimage',
    image: 'python',
    line: '-- python3 segment.py ::: 1 2',
    hasFewChunks: true,
    // two cells are merged
    forgery: python(
      'from skimage import io; [f] = glob.glob("*.png"); m = io.imread(f); m[m == 2] = 1; io.imsave(f, m, check_contrast=False)'
    )
  },
  {
    name: 'statsmodels',
    image: 'python',
    line: '-- python3 trends.py ::: 1 2',
    hasFewChunks: true,
    // a peak moves by 200 days
    forgery: `awk -F, -v OFS=, 'NR == 6 { $2 = sprintf("%.9f", $2 + 200) } 1' trends?.csv >/tmp/t; cp /tmp/t trends?.csv`
  },
  {
    name: 'astropy',
    image: 'python',
    line: '-- python3 smooth.py ::: 1 2',
    hasFewChunks: true,
    // a faint source appears
    forgery: python(
      'from astropy.io import fits; [f] = glob.glob("*.fits"); d = fits.getdata(f); d[5, 5] += 6; fits.writeto(f, d, checksum=True, overwrite=True)'
    )
  },
  {
    name: 'scipy',
    image: 'python',
    line: '-- python3 solve.py ::: 1 2',
    hasFewChunks: true,
    // one unknown is off by 1 %
    forgery: python(
      'import json; [f] = glob.glob("*.json"); s = json.load(open(f)); s["x"][17] *= 1.01; json.dump(s, open(f, "w"))'
    )
  }
]

/** These share a small image. */
export const IN_CI = ['povray', 'hmmer', 'minimap2']

/** A program whose user starts with `map --test`. */
export interface TestedProgram extends Program {
  /** options of the line that the test prints, which nobody wrote */
  readonly finds?: RegExp
}

/** Lines that cannot repeat, with the difference that the test must show. */
export const UNREPEATABLE: readonly (Omit<Program, 'forgery'> & { readonly shows: RegExp })[] = [
  {
    name: 'ecm',
    image: 'solvers',
    line: "--ok-codes 0,14 'numbers/*.txt' -- 'ecm -c 20 -one 50000 < {} > {.}.out'",
    shows: /sigma=/
  },
  { name: 'mrbayes', image: 'solvers', line: "'gene?.nex' -- mb {}", shows: /\[ID: \d+\]/ }
]

export const TESTED_PROGRAMS: readonly TestedProgram[] = [
  {
    name: 'ecm',
    image: 'solvers',
    line: "--ok-codes 0,14 'numbers/*.txt' -- 'ecm -q -sigma 1:7 50000 < {} > {.}.out'",
    // the factor is hidden, or one is invented
    forgery: 'for file in numbers/*.out; do echo 1 >$file; done'
  },
  {
    name: 'cadical',
    image: 'solvers',
    line: "--ok-codes 10,20 'cubes/*.cnf' -- 'cadical -q {} > {.}.sol'",
    // the answer is reversed
    forgery: "sed -i 's/^s SAT/s UNSAT/;t;s/^s UNSAT/s SAT/' cubes/*.sol"
  },
  {
    name: 'iqtree',
    image: 'solvers',
    line: "'genes/*.phy' -- iqtree2 -s {} -m GTR+G -seed 1",
    // the log-likelihood rises by less than the default tolerance
    forgery: `for file in genes/*.iqtree; do awk '/^Log-likelihood of the tree/ { $5 = sprintf("%.4f", $5 + 0.05) } 1' $file >/tmp/t; cp /tmp/t $file; done`,
    finds: /--check '\*\.treefile'.* --determinism bitwise/,
    hasUnseenDifferences: true
  },
  {
    name: 'ngspice',
    image: 'solvers',
    line: "'mc/*.cir' -- ngspice -b -r {.}.raw -o {.}.log {}",
    // one value is another
    forgery: 'for file in mc/*.raw; do printf 12345678 | dd of=$file bs=1 seek=9000 conv=notrunc; done',
    finds: /--check '\*\.raw'.*Binary:/
  },
  {
    name: 'gromacs',
    image: 'dynamics',
    line: "'runs/*.tpr' -- gmx mdrun -deffnm {.} -nt 1",
    // an atom moves
    forgery: "sed -i '3s/^\\(.\\{23\\}\\)./\\19/' runs/*.gro",
    finds: /--check '\*\.gro' --check '\*\.xtc'/
  },
  {
    name: 'lammps',
    image: 'dynamics',
    line: '--grid T=1.0,1.5,2.0,2.5 -- lmp -in in.melt -var T {T} -log melt{#}.log',
    // an atom is missing from the last frame
    forgery: "sed -i '$d' ./*.lammpstrj"
  },
  {
    name: 'mrbayes',
    image: 'solvers',
    line: "--compare-through 'gene*=grep -av ID: {}' 'gene?.nex' -- mb {}",
    // a sample is missing from the chain
    forgery: "sed -i '$d' ./*.nex.p"
  },
  {
    name: 'xtb',
    image: 'solvers',
    line: "'mol?.xyz' -- xtb {} --opt --namespace {.}",
    // the energy is 1 hartree lower
    forgery: "sed -i '2s/energy: -/energy: -1/' ./*.xtbopt.xyz",
    hasUnseenDifferences: true
  },
  {
    name: 'calculix',
    image: 'solvers',
    line: "'beam?.inp' -- ccx -i {.}",
    // the tip bends the other way
    forgery: "sed -i '$s/E-/E+/g' ./*.dat"
  }
]
