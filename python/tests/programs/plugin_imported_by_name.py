import importlib
import rules
from harness import show

importlib.import_module("positive" + "_rule")
import even_rule

if __name__ == "__main__":
    show((rules.check, -5))
