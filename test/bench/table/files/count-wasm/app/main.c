#include <stdio.h>
#include <stdlib.h>

static FILE *open_in(const char *variable, const char *name, const char *mode) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%s", getenv(variable), name);
  return fopen(path, mode);
}

int main(void) {
  FILE *input = open_in("TASK_DIR", "data.bin", "r");
  long lines = 0;
  for (int byte; (byte = getc(input)) != EOF;) lines += byte == '\n';
  FILE *output = open_in("TASK_RESULTS_DIR", "lines", "w");
  fprintf(output, "%ld\n", lines);
  return fclose(output);
}
