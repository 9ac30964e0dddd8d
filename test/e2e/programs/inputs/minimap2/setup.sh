# A reference of 20 kb, and four files of reads with errors.
awk 'BEGIN {
  srand(1)
  for (i = 0; i < 20000; i++) genome = genome substr("ACGT", 1 + int(4 * rand()), 1)
  print ">chr1\n" genome >"reference.fa"
  for (file = 1; file <= 4; file++)
    for (n = 1; n <= 10; n++) {
      start = int(19000 * rand()); read = ""
      for (i = 1; i <= 800; i++)
        read = read (rand() < 0.03 ? substr("ACGT", 1 + int(4 * rand()), 1) : substr(genome, start + i, 1))
      print ">read" n "\n" read >("reads" file ".fa")
    }
}'
