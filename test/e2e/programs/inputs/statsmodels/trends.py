import sys

import numpy as np
import pandas as pd
import statsmodels.api as sm

seed = int(sys.argv[1])
rng = np.random.default_rng(seed)
days = 2460000.5 + np.sort(rng.uniform(0, 365, 200))
rows = []
for star in range(24):
    flux = 1 + (star == 0) * 0.002 * (days - days[0]) + rng.normal(0, 0.3, days.size)
    fit = sm.OLS(flux, sm.add_constant(days - days[0])).fit()
    rows.append({"star": star, "peak_jd": flux**8 @ days / (flux**8).sum(), "slope": fit.params[1], "p": fit.pvalues[1]})
pd.DataFrame(rows).to_csv(f"trends{seed}.csv", index=False)
