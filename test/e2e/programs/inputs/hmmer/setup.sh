# 40 proteins of four families, and one query for each family.
awk 'BEGIN {
  srand(1); letters = "ACDEFGHIKLMNPQRSTVWY"
  for (family = 1; family <= 4; family++) {
    root = ""
    for (i = 0; i < 120; i++) root = root substr(letters, 1 + int(20 * rand()), 1)
    print ">query" family "\n" root >("query" family ".fa")
    for (member = 1; member <= 10; member++) {
      protein = ""
      for (i = 1; i <= 120; i++)
        protein = protein (rand() < 0.06 * member ? substr(letters, 1 + int(20 * rand()), 1) : substr(root, i, 1))
      print ">p" family "_" member "\n" protein >"proteins.fa"
    }
  }
}'
