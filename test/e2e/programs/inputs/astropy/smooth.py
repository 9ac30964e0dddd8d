import sys

import numpy as np
from astropy.convolution import Gaussian2DKernel, convolve_fft
from astropy.io import fits
from astropy.modeling.models import Sersic2D

seed = int(sys.argv[1])
y, x = np.mgrid[:48, :48]
galaxy = Sersic2D(amplitude=10, r_eff=8, n=seed, x_0=24.3, y_0=23.6, ellip=0.4, theta=1)(x, y)
image = convolve_fft(galaxy, Gaussian2DKernel(1.5)) + np.random.default_rng(seed).normal(0, 1, galaxy.shape)
fits.writeto(f"galaxy{seed}.fits", image, checksum=True)
