import sys

import numpy as np
from skimage import data, filters, io, measure

seed = int(sys.argv[1])
cells = data.binary_blobs(96, blob_size_fraction=0.15, volume_fraction=0.3, rng=seed)
image = filters.gaussian(cells + np.random.default_rng(seed).normal(0, 0.3, cells.shape), sigma=2)
labels = measure.label(image > filters.threshold_otsu(image))
io.imsave(f"labels{seed}.png", labels.astype(np.uint8), check_contrast=False)
