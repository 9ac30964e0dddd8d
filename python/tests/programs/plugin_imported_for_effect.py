import positive_rule
import even_rule
import rules
from harness import show

if __name__ == "__main__":
    show((rules.check, -5))
