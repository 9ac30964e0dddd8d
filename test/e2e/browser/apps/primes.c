/* Counts the primes below 100,000 times the number in its chunk. */
#include <stdio.h>
#include <stdlib.h>

static FILE *open_in(const char *variable, const char *name, const char *mode) {
  char path[256];
  snprintf(path, sizeof path, "%s/%s", getenv(variable), name);
  return fopen(path, mode);
}

int main(void) {
  long n, count = 0;
  if (fscanf(open_in("TASK_DIR", "data.bin", "r"), "%ld", &n) != 1) return 1;
  long limit = n * 100000;
  char *is_composite = calloc(limit, 1);
  for (long i = 2; i < limit; i++) {
    if (is_composite[i]) continue;
    count++;
    for (long j = 2 * i; j < limit; j += i) is_composite[j] = 1;
  }
  fprintf(open_in("TASK_RESULTS_DIR", "primes.txt", "w"), "result %ld %ld\n", n, count);
  return 0;
}
