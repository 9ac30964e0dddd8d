/* Takes as many thousands of steps as its chunk says. */
#include <stdio.h>
#include <stdlib.h>

__attribute__((noinline)) static unsigned walk(unsigned state) {
  for (int i = 0; i < 1000; i++) state = (state * 31 + 7) % 1000003;
  return state;
}

int main(void) {
  char path[256];
  long rounds;
  unsigned state = 1;
  snprintf(path, sizeof path, "%s/data.bin", getenv("TASK_DIR"));
  if (fscanf(fopen(path, "r"), "%ld", &rounds) != 1) return 1;
  while (rounds-- > 0) state = walk(state);
  snprintf(path, sizeof path, "%s/state.txt", getenv("TASK_RESULTS_DIR"));
  fprintf(fopen(path, "w"), "%u\n", state);
  return 0;
}
