// Preloaded into Chromium, which aborts all requests with ERR_NETWORK_CHANGED when any interface changes, as other
// tests' containers make them do. Without a routing socket it assumes a constant network.
#include <errno.h>
#include <linux/netlink.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int socket(int domain, int type, int protocol) {
  if (domain != AF_NETLINK || protocol != NETLINK_ROUTE) return syscall(SYS_socket, domain, type, protocol);
  errno = EAFNOSUPPORT;
  return -1;
}
