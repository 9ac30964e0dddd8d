import rules


class Positive(rules.Rule):
    def ok(self, value):
        return value > 0
