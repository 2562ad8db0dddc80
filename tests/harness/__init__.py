"""What the tests in Python share. A program adds the directory `tests` to its path, and imports this."""
