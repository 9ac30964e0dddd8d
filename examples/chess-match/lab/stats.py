"""The lab's statistics. A score is the test setting's share of the points in a pair of games."""

import math
from statistics import fmean, pvariance

# the hypotheses: the test setting is as strong as the base, or stronger by this much
ELO_GAIN = 50
# each wrong verdict has a chance of 5 %
LLR_BOUND = math.log(0.95 / 0.05)
# The test is repeated after every pair, so it needs a high bar.
MAX_DEVIATIONS = 4
# one of each possible score, so that a run of equal scores has a variance
PRIOR = [0, 0.25, 0.5, 0.75, 1]


def log_likelihood_ratio(scores: list[float]) -> float:
    """The generalised sequential probability ratio test, in its normal approximation."""
    sample = scores + PRIOR
    even, better = 0.5, 1 / (1 + 10 ** (-ELO_GAIN / 400))
    return len(scores) * (better - even) * (2 * fmean(sample) - even - better) / (2 * pvariance(sample))


def find_outlier(scores: dict[str, list[float]]) -> str | None:
    """The worker whose mean score is furthest from that of the others, if chance cannot explain it."""
    if len(scores) < 3:
        return None
    variance = pvariance([score for own in scores.values() for score in own])

    def deviations(worker: str) -> float:
        own = scores[worker]
        others = [score for other in scores if other != worker for score in scores[other]]
        return abs(fmean(own) - fmean(others)) / math.sqrt(variance * (1 / len(own) + 1 / len(others)))

    worst = max(scores, key=deviations) if variance > 0 else None
    return worst if worst is not None and deviations(worst) > MAX_DEVIATIONS else None
