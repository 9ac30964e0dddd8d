// Preloaded into a program, this hides CPU features from it, so that its libraries run their code for an older CPU at
// native speed. CPU_LEVEL is 3 (AVX2, as on Haswell), 2 (SSE4.2, as on Nehalem) or 1 (SSE2, as in QEMU by default). On a
// CPU without CPUID faulting, it reaches only the libraries that trap-cpuid.ts has changed.
#define _GNU_SOURCE
#include <asm/prctl.h>
#include <cpuid.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <ucontext.h>
#include <unistd.h>

enum { CPUID = 0xa20f, TRAP = 0x90f4 };

static int level;

// the C library's signal(), under its other name
extern sighandler_t bsd_signal(int number, sighandler_t handler);

// A program's own crash handler would take every CPUID for a crash.
sighandler_t signal(int number, sighandler_t handler) {
  return number == SIGSEGV && level != 0 ? SIG_DFL : bsd_signal(number, handler);
}

static void answer_cpuid(int number, siginfo_t *info, void *context) {
  greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
  const unsigned short *instruction = (unsigned short *)registers[REG_RIP];
  if (info->si_code != SI_KERNEL || (*instruction != CPUID && *instruction != TRAP)) {
    bsd_signal(number, SIG_DFL);
    return;
  }
  unsigned leaf = registers[REG_RAX], subleaf = registers[REG_RCX], a, b, c, d;
  syscall(SYS_arch_prctl, ARCH_SET_CPUID, 1);
  __cpuid_count(leaf, subleaf, a, b, c, d);
  syscall(SYS_arch_prctl, ARCH_SET_CPUID, 0);
  if (leaf == 1) a = level == 3 ? 0x306c3 : 0x106a5;
  if (leaf == 1 && level <= 2) c &= ~(bit_AVX | bit_FMA | bit_F16C);
  if (leaf == 1 && level == 1) c &= ~(bit_SSSE3 | bit_SSE4_1 | bit_SSE4_2);
  if (leaf == 7) {
    b &= level == 3 && subleaf == 0 ? bit_AVX2 | bit_BMI | bit_BMI2 : 0;
    a = c = d = 0;
  }
  registers[REG_RAX] = a;
  registers[REG_RBX] = b;
  registers[REG_RCX] = c;
  registers[REG_RDX] = d;
  registers[REG_RIP] += 2;
}

__attribute__((constructor)) static void hide_features(void) {
  const char *wanted = getenv("CPU_LEVEL");
  if (wanted == NULL) return;
  level = atoi(wanted);
  struct sigaction action = {.sa_sigaction = answer_cpuid, .sa_flags = SA_SIGINFO};
  sigaction(SIGSEGV, &action, NULL);
  syscall(SYS_arch_prctl, ARCH_SET_CPUID, 0);
}
