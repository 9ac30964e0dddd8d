# Four alignments of six taxa.
mkdir genes
awk 'BEGIN {
  srand(1)
  for (gene = 1; gene <= 4; gene++) {
    file = "genes/gene" gene ".phy"; dna = ""
    for (i = 0; i < 300; i++) dna = dna substr("ACGT", 1 + int(4 * rand()), 1)
    print "6 300" >file
    for (taxon = 1; taxon <= 6; taxon++) {
      next_dna = ""
      for (i = 1; i <= 300; i++)
        next_dna = next_dna (rand() < 0.12 ? substr("ACGT", 1 + int(4 * rand()), 1) : substr(dna, i, 1))
      print "taxon" taxon "    " (dna = next_dna) >file
    }
  }
}'
