from first import NAME

LONG_NAME = f"after {NAME}"
