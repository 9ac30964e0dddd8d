# Four alignments of six taxa, each with a seeded analysis.
awk 'BEGIN {
  srand(1)
  for (gene = 1; gene <= 4; gene++) {
    file = "gene" gene ".nex"; dna = ""
    for (i = 0; i < 300; i++) dna = dna substr("ACGT", 1 + int(4 * rand()), 1)
    print "#NEXUS\nbegin data; dimensions ntax=6 nchar=300; format datatype=dna; matrix" >file
    for (taxon = 1; taxon <= 6; taxon++) {
      next_dna = ""
      for (i = 1; i <= 300; i++)
        next_dna = next_dna (rand() < 0.12 ? substr("ACGT", 1 + int(4 * rand()), 1) : substr(dna, i, 1))
      print "taxon" taxon "    " (dna = next_dna) >file
    }
    print "; end;\nbegin mrbayes; set autoclose=yes nowarn=yes seed=1 swapseed=1; lset nst=2;" >file
    print "mcmc ngen=2000 samplefreq=100 nruns=1; sump; sumt; end;" >file
  }
}'
