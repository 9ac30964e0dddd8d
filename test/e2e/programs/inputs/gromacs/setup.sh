# Liquid argon at four temperatures.
mkdir runs
awk 'BEGIN {
  print "Argon\n216"
  for (i = 0; i < 216; i++)
    printf "%5dAr      Ar%5d%8.3f%8.3f%8.3f\n", i + 1, i + 1, i % 6 * 0.38, int(i / 6) % 6 * 0.38, int(i / 36) * 0.38
  print "2.28 2.28 2.28"
}' >argon.gro
for kelvin in 90 100 110 120; do
  printf '%s\n' 'nsteps = 200' 'dt = 0.005' 'nstxout-compressed = 50' 'rvdw = 0.9' 'rcoulomb = 0.9' \
    'gen-vel = yes' "gen-temp = $kelvin" 'gen-seed = 1' >"t$kelvin.mdp"
done
nightshift map --image "$IMAGE" --trust local 't*.mdp' -- gmx grompp -f {} -c argon.gro -p argon.top -o runs/{.}.tpr -po /tmp/out.mdp
