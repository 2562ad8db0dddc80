"""A wrong answer fails although its case has a reason. The stage "python" of scripts/check.sh runs this."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

import main
from reasons import read_changes, read_known, without_answer
from session import Record

OLD = ["HTTP/1.1 404 Not Found\nVary: Accept", "none"]
NEW = ["HTTP/1.1 200 OK\nVary: Accept", "one\r\n\ntwo"]
WRONG = (
    OLD,
    ["HTTP/1.1 500 Error\nVary: Accept", NEW[1]],
    ["HTTP/1.1 200 OK", NEW[1]],
    [NEW[0], "one\r\n"],
    [NEW[0], NEW[1] + "\nthree"],
)


class Reasons(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory()), "known.toml")
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        self.enterContext(patch("main.untried_in", return_value=[]))

    def give_reason(self, settings: str) -> None:
        self.file.write_text(f"[[difference]]\nreason = 'It is new.'\ncases = ['GET']\n{settings}")

    def exit_code(self, answer: list[str], *options: str) -> int:
        records = (Record({"GET /a": OLD, "GET /b": OLD}), Record({"GET /a": NEW, "GET /b": answer}))
        with patch("main.play_all", return_value=records):
            return main.main(["old", "new", f"--known={self.file}", *options])

    def test_only_the_recorded_answer_passes(self) -> None:
        for settings in ("", "lines = ['.']", "document = true"):
            self.give_reason(settings)
            self.assertEqual(self.exit_code(NEW, "--record"), 0)
            self.assertEqual(self.exit_code(NEW), 0)
            for answer in WRONG:
                self.assertEqual(self.exit_code(answer), 1, (settings, answer))

    def test_a_reason_that_accepts_any_answer_is_rejected(self) -> None:
        for settings in ("", "lines = ['']", "lines = ['.*']", r"lines = ['404', 'none', '^\+']"):
            self.give_reason(settings)
            self.assertEqual(self.exit_code(NEW), 1, settings)

        self.give_reason(r"lines = ['404', '200', 'one', 'two', '^\+$']")
        self.assertEqual(self.exit_code(NEW), 0)

    def test_recording_does_not_replace_a_reason(self) -> None:
        self.give_reason("lines = ['HTTP']")
        self.assertEqual(self.exit_code(NEW, "--record"), 1)
        self.assertEqual(self.exit_code(NEW), 1)

    def test_each_reason_of_the_last_release_states_its_answers(self) -> None:
        [file] = main.KNOWN.glob("*.toml")
        self.assertEqual(without_answer(read_known(file), read_changes(file.with_suffix(".txt"))), [])


if __name__ == "__main__":
    unittest.main()
