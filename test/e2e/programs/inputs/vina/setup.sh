# A bowl of atoms as the receptor, and four rigid chains as ligands.
awk 'function atom(n, x, y, z, type) {
  return sprintf("ATOM  %5d  %-3s UNK A   1    %8.3f%8.3f%8.3f  1.00  0.00    %6.3f %-2s", n, substr(type, 1, 1), x, y, z, 0, type)
}
BEGIN {
  for (i = 0; i < 90; i++) {
    z = -i / 90; r = sqrt(1 - z * z)
    print atom(i + 1, 6.5 * r * cos(2.4 * i), 6.5 * r * sin(2.4 * i), 6.5 * z, i % 7 ? "C" : "OA") >"receptor.pdbqt"
  }
  for (n = 1; n <= 4; n++) {
    file = "ligand" n ".pdbqt"
    print "ROOT" >file
    for (i = 0; i < n + 3; i++) print atom(i + 1, 1.26 * i, 0.88 * (i % 2), 0, i ? "C" : "OA") >file
    print "ENDROOT\nTORSDOF 0" >file
  }
}'
printf '%s\n' center_{x,y,z}=0 size_{x,y,z}=12 exhaustiveness=1 >box.txt
