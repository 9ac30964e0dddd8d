/** The most jobs whose progress a coordinator reports to a worker at a time. */
export const MAX_REPORTED_JOBS = 16
