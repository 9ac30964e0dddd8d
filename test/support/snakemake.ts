import type { UserMachines } from './user-machines.ts'

/** The start of a script on `laptop`: activates the venv, and sets `$checkout`. */
export const WITH_SNAKEMAKE = `checkout=$(dirname "$(readlink "$(command -v nightshift)")")/../..
PATH=~/venv/bin:$PATH`

/** Installs the Python package with its extra into a venv of `laptop`. Snakemake is that of scripts/prerequisites. */
export async function installSnakemake(machines: UserMachines): Promise<void> {
  await machines.output(`${WITH_SNAKEMAKE}
    packages=$(realpath "$checkout/node_modules/.cache/nightshift/snakemake")
    ${machines.python} -m venv --without-pip venv
    echo "$packages" >"$(echo venv/lib/*/site-packages)/snakemake.pth"
    sed "1c #!$HOME/venv/bin/python" "$packages/bin/snakemake" >venv/bin/snakemake
    chmod +x venv/bin/snakemake
    ${machines.python} -m pip --python venv/bin/python install --quiet --disable-pip-version-check --no-index \\
      --no-build-isolation "$checkout/python[snakemake]"`)
}

/** A script that prints the type, mode and checksum of everything here but Snakemake's own state. */
export const LIST_FILES = `find . -name .snakemake -prune -o -printf '%p %M %l\\n' -type f -exec md5sum {} + | sort`
