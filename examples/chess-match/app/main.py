"""Plays an opening twice, with the colours reversed. The clock limits each search, so no game repeats."""

import os
import time
from contextlib import ExitStack
from pathlib import Path

import chess
from chess.engine import Limit, SimpleEngine

from games import PAIR, PLAYERS, RESULT_FILE, opening, result_of, to_pgn


def play(white: SimpleEngine, black: SimpleEngine) -> chess.Board:
    board, increment = opening(), PAIR["increment"]
    clocks = {chess.WHITE: PAIR["seconds"], chess.BLACK: PAIR["seconds"]}
    game = object()
    while result_of(board) is None:
        limit = Limit(
            white_clock=clocks[chess.WHITE], black_clock=clocks[chess.BLACK], white_inc=increment, black_inc=increment
        )
        started = time.monotonic()
        move = (white if board.turn else black).play(board, limit, game=game).move
        # nobody loses on time, since a volunteer's machine may pause a task
        clocks[board.turn] = max(0, clocks[board.turn] - (time.monotonic() - started)) + increment
        assert move is not None
        board.push(move)
    return board


with ExitStack() as stack:
    engines = {}
    for name in ("test", "base"):
        engines[name] = stack.enter_context(SimpleEngine.popen_uci("/usr/games/stockfish", timeout=None))
        engines[name].configure({"Move Overhead": 0, **PAIR[name]})
    boards = [play(engines[white], engines[black]) for white, black in PLAYERS]
Path(os.environ["TASK_RESULTS_DIR"], RESULT_FILE).write_text(to_pgn(boards))
