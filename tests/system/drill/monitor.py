"""What tells the operator of a problem: the help's crontab lines and Prometheus, both on the fourth host."""

import json
import re
import shutil
import subprocess
import textwrap
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from urllib.parse import urlencode

from harness.commands import run, wait_for
from hosts import on_monitor
from services import SLOW_POLL_SECONDS, Services, fetch

PROMETHEUS_PORT = 9090
CRON_TIME_FIELDS = 5
# It replaces the minutes of `--wait` and `for:` where a service is broken.
SHORT_WAIT = "3s"


@dataclass(frozen=True)
class Result:
    code: int
    # Cron mails any output.
    output: str
    seconds: float

    def is_quiet(self) -> bool:
        return self.code == 0 and not self.output

    def __str__(self) -> str:
        return f"exit code {self.code}:\n{self.output}"


def shorten(script: str) -> str:
    return re.sub(r"--wait \S+", f"--wait {SHORT_WAIT}", script)


def query(expression: str) -> list[dict[str, str]]:
    """The labels of each series."""
    url = f"http://127.0.0.1:{PROMETHEUS_PORT}/api/v1/query?{urlencode({'query': expression})}"
    answer = json.loads(run("curl", "-fsS", "--noproxy", "*", url))
    return [series["metric"] for series in answer["data"]["result"]]


class Monitor:
    def __init__(self, services: Services, names: Sequence[str] = ()) -> None:
        """With names, both the crontab line and Prometheus ask for these services."""
        self.services = services
        self.names = names
        self.home = services.directory / "shared/monitor"
        self.reboot_check = (self.home / "check.sh").read_text()
        crontab = (self.home / "crontab.txt").read_text()
        crontab = crontab.replace("monitor.sh services", " ".join(["monitor.sh services", *names]))
        self.lines = [line.split(maxsplit=CRON_TIME_FIELDS)[-1] for line in crontab.splitlines()]
        (self.services_line,) = [line for line in self.lines if "monitor.sh services" in line]
        # The copy has its own state files, because the script names them after itself.
        (self.home / "short-monitor.sh").write_text(shorten((self.home / "monitor.sh").read_text()))
        self.forget_mails()

    def forget_mails(self) -> None:
        """Deletes the script's state files, so that it reports a lasting problem again."""
        for file in self.home.glob("*monitor.sh.*"):
            file.unlink()

    def first_mail(self) -> Result:
        """What the line for the services mails after a short wait, if all was ok before."""
        self.forget_mails()
        return self.run(self.services_line.replace("monitor.sh", "short-monitor.sh"))

    def run(self, script: str) -> Result:
        """Each script has its own time limit, which can exceed that of other commands."""
        started = time.monotonic()
        command = on_monitor(self.services.directory, script)
        done = subprocess.run(command, input="", capture_output=True, text=True)
        return Result(done.returncode, (done.stdout + done.stderr).rstrip(), time.monotonic() - started)

    @contextmanager
    def cron(self) -> Iterator[list[Result]]:
        """Runs each line again and again, because cron could start it at any moment."""
        results: list[Result] = []
        is_done = threading.Event()

        def repeat(line: str) -> None:
            while not is_done.wait(SLOW_POLL_SECONDS):
                results.append(self.run(line))

        with ThreadPoolExecutor(len(self.lines)) as pool:
            loops = [pool.submit(repeat, line) for line in self.lines]
            try:
                yield results
            finally:
                is_done.set()
            for loop in loops:
                loop.result()

    def write_settings(self, is_shortened: bool) -> None:
        """The indented part of the first comment in alerts.yml is a prometheus.yml."""
        rules = (self.services.directory / "shared/scripts/package/alerts.yml").read_text()
        settings = textwrap.dedent("".join(re.findall(r"^#(   .*\n)", rules, re.MULTILINE)))
        settings += "global: {scrape_interval: 1s, evaluation_interval: 1s}\n"
        token = run(*on_monitor(self.services.directory, "keva access show monitor.access --token"))
        settings = settings.replace("THE-TOKEN", token)
        if self.names:
            settings = settings.replace("params: {", f"params: {{name: ['{','.join(self.names)}'], ")
        if is_shortened:
            rules = re.sub(r" for: \w+", f" for: {SHORT_WAIT}", rules)
        (self.home / "prometheus.yml").write_text(settings)
        (self.home / "alerts.yml").write_text(rules)

    @contextmanager
    def prometheus(self, is_shortened: bool) -> Iterator[None]:
        """It starts without data, so it knows nothing of earlier faults."""
        self.write_settings(is_shortened)
        options = "--config.file prometheus.yml --storage.tsdb.path data"
        script = f"exec prometheus {options} --web.listen-address 127.0.0.1:{PROMETHEUS_PORT}"
        with (self.services.directory.with_name("logs") / "prometheus").open("a") as log:
            process = subprocess.Popen(on_monitor(self.services.directory, script), stderr=log)
        try:
            wait_for("Prometheus is ready", is_prometheus_ready)
            yield
        finally:
            process.kill()
            process.wait()
            shutil.rmtree(self.home / "data", ignore_errors=True)

    def await_scrapes(self) -> None:
        def are_complete() -> bool:
            return len(query("keva_services and on (instance) keva_has_leader")) == len(self.services.hosts)

        wait_for("Prometheus has scraped all nodes", are_complete, SLOW_POLL_SECONDS)


def is_prometheus_ready() -> bool:
    return "is Ready" in (fetch("127.0.0.1", PROMETHEUS_PORT, path="/-/ready") or "")
