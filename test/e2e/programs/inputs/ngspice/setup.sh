# A rectifier with four values of its load.
mkdir mc
for ohm in 900 1000 1100 1200; do
  printf '%s\n' Rectifier 'V1 in 0 SIN(0 5 50)' 'D1 in out diode' "R1 out 0 $ohm" 'C1 out 0 10u' \
    '.model diode D(IS=1e-14)' '.tran 0.1m 60m' .end >"mc/r$ohm.cir"
done
