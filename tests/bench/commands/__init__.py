"""The cost of each command of keva, and of each call of the packages. scripts/bench.sh --commands runs it.

| Module | Job |
|---|---|
| `cases`, `package_cases` | the rows of the table |
| `model` | the types of a row, and one trial of it |
| `steps`, `checks` | what a trial prepares, and how it checks the result |
| `actions` | the work that is timed |
| `caller` (also for Node.js) | the process that calls a package |
| `measure`, `table` | runs the trials of a row; prints it |
| `coverage` | the commands that have no row |
| `stores`, `link`, `processes` | the clusters, the slow link, and child processes |
"""
