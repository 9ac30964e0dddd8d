"""Gives a call what a forked process would inherit: the script's state, its modules' variables and its settings."""
