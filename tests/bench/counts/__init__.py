"""The instructions and function calls of the nodes for one request. scripts/bench.sh --counts runs it.

| Module | Job |
|---|---|
| `cases` | the rows of the table, and their requests |
| `nodes` | nodes under Callgrind |
| `connection` | the client's side of HTTP |
| `callgrind` | reads what Callgrind has written |
"""
