"""Replays both games. Legal games with true results are plausible, but nothing shows who chose the moves."""

import io
import os
import sys
from pathlib import Path

import chess
import chess.pgn

from games import PLAYERS, RESULT_FILE, opening, result_of, to_pgn

MAX_RESULT_BYTES = 16 * 1024


def replay(game: chess.pgn.Game | None) -> chess.Board | None:
    """None unless the game begins with the opening, and goes on with legal moves exactly to its end."""
    board = opening()
    moves = [] if game is None else list(game.mainline_moves())
    if moves[: board.ply()] != board.move_stack:
        return None
    for move in moves[board.ply() :]:
        if result_of(board) is not None or not board.is_legal(move):
            return None
        board.push(move)
    return None if result_of(board) is None else board


def is_plausible(directory: Path) -> bool:
    file = directory / RESULT_FILE
    if list(directory.iterdir()) != [file] or not file.is_file() or file.stat().st_size > MAX_RESULT_BYTES:
        return False
    text = file.read_bytes().decode("latin-1")
    stream = io.StringIO(text)
    boards = [board for _ in PLAYERS if (board := replay(chess.pgn.read_game(stream))) is not None]
    # this also compares the players and results, and leaves no room for anything else
    return len(boards) == len(PLAYERS) and text == to_pgn(boards)


sys.exit(0 if is_plausible(Path(os.environ["RESULT_DIR"])) else 10)
