import logging, sys

log = logging.getLogger("chatty")
log.addHandler(logging.StreamHandler(sys.stdout))
