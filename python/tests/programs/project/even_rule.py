import rules


class Even(rules.Rule):
    def ok(self, value):
        return value % 2 == 0
