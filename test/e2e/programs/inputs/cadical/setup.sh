# Random formulas of 60 variables: two with few clauses, which are satisfiable, and two with many.
mkdir cubes
awk 'BEGIN {
  srand(1)
  for (f = 1; f <= 4; f++) {
    file = "cubes/cube" f ".cnf"; clauses = f % 2 ? 150 : 400
    print "p cnf 60", clauses >file
    for (i = 0; i < 3 * clauses; i++) printf "%d %s", (rand() < 0.5 ? -1 : 1) * (1 + int(60 * rand())), (i % 3 == 2 ? "0\n" : "") >file
  }
}'
