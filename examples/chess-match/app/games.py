"""What the players and the checker agree on."""

import json
import os
from pathlib import Path

import chess
import chess.pgn

PAIR = json.loads(Path(os.environ["TASK_DIR"], "data.bin").read_text())
RESULT_FILE = "games.pgn"
# white and black in each game
PLAYERS = [("test", "base"), ("base", "test")]
MAX_PLIES = 300


def opening() -> chess.Board:
    board = chess.Board()
    for move in PAIR["opening"].split():
        board.push_san(move)
    return board


def result_of(board: chess.Board) -> str | None:
    """None while the game goes on."""
    if outcome := board.outcome():
        return outcome.result()
    is_drawn = board.is_repetition() or board.is_fifty_moves() or board.ply() >= MAX_PLIES
    return "1/2-1/2" if is_drawn else None


def to_pgn(boards: list[chess.Board]) -> str:
    games = [chess.pgn.Game.from_board(board) for board in boards]
    for game, board, (white, black) in zip(games, boards, PLAYERS, strict=True):
        game.headers.update(White=white, Black=black, Result=str(result_of(board)))
    return "".join(f"{game}\n\n" for game in games)
