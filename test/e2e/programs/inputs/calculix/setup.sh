# A cantilever of ten bricks under four loads.
for load in 1 2 3 4; do
  awk -v load="$load" 'BEGIN {
    print "*NODE, NSET=Nall"
    for (i = 0; i < 44; i++) print i + 1 "," int(i / 4) "," (i % 4 == 1 || i % 4 == 2) "," (i % 4 >= 2)
    print "*ELEMENT, TYPE=C3D8, ELSET=Eall"
    for (e = 0; e < 10; e++) { line = e + 1; for (n = 1; n <= 8; n++) line = line "," 4 * e + n; print line }
    print "*BOUNDARY\n1,1,3\n2,1,3\n3,1,3\n4,1,3\n*MATERIAL, NAME=STEEL\n*ELASTIC\n210000,0.3"
    print "*SOLID SECTION, ELSET=Eall, MATERIAL=STEEL\n*STEP\n*STATIC\n*CLOAD\n43,3," load "."
    print "*NODE PRINT, NSET=Nall\nU\n*NODE FILE\nU\n*EL FILE\nS\n*END STEP"
  }' >"beam$load.inp"
done
