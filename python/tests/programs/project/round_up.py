import decimal

decimal.getcontext().rounding = decimal.ROUND_HALF_UP
