# Four months of air temperature over land. The sea has NetCDF's fill value.
for month in 1 2 3 4; do
  awk -v month=$month 'BEGIN {
    srand(month)
    printf "netcdf t { dimensions: lat = 18, lon = 36; variables: float T(lat, lon); T:_FillValue = 9.96921e36f; data: T ="
    for (i = 0; i < 648; i++) printf "%s %s", i ? "," : "", i % 5 < 3 ? "_" : 270 + 30 * rand()
    print "; }"
  }' >month$month.cdl
done
nightshift map --image "$IMAGE" --trust local --overwrite 'month*.cdl' -- ncgen -4 -o {.}.nc {}
