# Water, ammonia, hydrogen cyanide and formaldehyde, roughly placed.
printf '%s\n' 3 '' 'O 0 0 0' 'H 0.9 0 0' 'H -0.2 1 0' >mol1.xyz
printf '%s\n' 4 '' 'N 0 0 0.1' 'H 1 0 -0.2' 'H -0.5 0.8 -0.3' 'H -0.5 -0.9 -0.2' >mol2.xyz
printf '%s\n' 3 '' 'C 0 0 0' 'N 1.2 0 0' 'H -1 0.1 0' >mol3.xyz
printf '%s\n' 4 '' 'C 0 0 0' 'O 1.25 0 0' 'H -0.6 0.9 0' 'H -0.5 -1 0.1' >mol4.xyz
