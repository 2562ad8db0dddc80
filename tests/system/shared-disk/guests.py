"""Emulated Debians, with their power and their cables. Each has its own kernel, and so its own caches."""

import json
import shlex
import signal
import socket
import subprocess
from pathlib import Path

from harness.commands import Failure, run, wait_for
from harness.network import ip, make_network

SETUP = "/srv/tests/system/shared-disk/setup.sh"
# The network of clients, nodes and storage, and the one for this test's commands. Faults hit only the first.
NETWORKS = ("192.0.2", "198.51.100")
OWN_ADDRESS = "192.0.2.14"
SHELL_PORT = 23
# The limit of each wait. Emulated hosts are many times slower than real ones.
PATIENCE_SECONDS = 300
EMULATOR = "qemu-system-x86_64 -accel tcg -cpu Westmere -m 512 -nodefaults -display none -no-reboot"
KERNEL_OPTIONS = "root=/dev/vda rootfstype=ext4 rw console=ttyS0 net.ifnames=0 loglevel=4"
# These only make the emulation faster.
SPEED_OPTIONS = "mitigations=off cryptomgr.notests no_timer_check norandmaps nowatchdog"


def make_switches() -> None:
    make_network()
    for index, network in enumerate(NETWORKS):
        ip(f"link add switch{index} address 02:00:00:00:0{index}:04 up type bridge")
        ip(f"address add {network}.14/24 dev switch{index}")


def make_image() -> None:
    """Makes the directory `root`, and from it the disk that all guests boot from."""
    run("cp", "-a", "--reflink=auto", Path("../debian").resolve(), "root")
    run("cp", "-a", "srv", "root")
    Path("root/etc/keva-test-guest").touch()
    run("chroot", "root", "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin", SETUP, "image")
    run("mke2fs", "-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-d", "root", "base.img", "3G")


class Guest:
    """A host that QEMU emulates. Its files are in the working directory."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.name = f"host{number}"
        self.address = f"{NETWORKS[0]}.1{number}"
        # The image of /dev/vdb.
        self.second_disk = f"{self.name}.img"
        run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", "base.img", f"{self.name}.qcow2")
        run("truncate", "--size=400M", self.second_disk)
        for index in range(len(NETWORKS)):
            ip(f"tuntap add {self.name}-{index} mode tap")
            ip(f"link set {self.name}-{index} master switch{index} up")

    def power_on(self) -> None:
        name = self.name
        words = f"""{EMULATOR} -kernel root/vmlinuz -initrd root/small-initrd -device virtio-rng-pci
            -chardev file,id=console,path=../logs/{name}.console,append=on -serial chardev:console
            -qmp unix:{name}.qmp,server=on,wait=off
            -drive if=virtio,cache=unsafe,file={name}.qcow2
            -drive if=virtio,id=second,cache=unsafe,format=raw,file={self.second_disk}""".split()
        for index in range(len(NETWORKS)):
            address = f"02:00:00:00:0{index}:0{self.number}"
            words += ["-netdev", f"tap,id=eth{index},ifname={name}-{index},script=no,downscript=no"]
            words += ["-device", f"virtio-net-pci,netdev=eth{index},romfile=,mac={address}"]
        words += ["-append", f"{KERNEL_OPTIONS} {SPEED_OPTIONS} systemd.hostname={name}"]
        self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, start_new_session=True)

    def await_boot(self) -> None:
        def has_booted() -> bool:
            try:
                return self.attempt("systemctl is-system-running --wait")[1] in ("running", "degraded")
            except Failure:
                return False

        wait_for(f"{self.name} has booted", has_booted, 2, PATIENCE_SECONDS)

    def power_off(self) -> None:
        """What the guest's kernel has not written to its disks is lost."""
        self.process.kill()
        self.process.wait()

    def shut_down(self) -> None:
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")
        self.process.wait(PATIENCE_SECONDS)

    def attempt(self, script: str) -> tuple[int, str]:
        """Returns the exit code of a script, and its output together with its errors."""
        line = f"cd; bash -ec {shlex.quote(script)} </dev/null 2>&1; printf '\\n%d' $?; exit\n"
        try:
            with socket.create_connection((f"{NETWORKS[1]}.1{self.number}", SHELL_PORT), 10) as shell:
                shell.settimeout(PATIENCE_SECONDS)
                shell.sendall(line.encode())
                output, _, code = shell.makefile(errors="replace").read().rpartition("\n")
            return int(code), output.strip()
        except (OSError, ValueError) as error:
            raise Failure(f"{self.name} has not finished {script}: {error}") from error

    def run(self, script: str) -> str:
        code, output = self.attempt(script)
        if code != 0:
            raise Failure(f"exit code {code} from {script} on {self.name}\n{output}")
        return output

    def set_up(self, *step: str) -> str:
        return self.run(shlex.join([SETUP, *step]))

    def tell_emulator(self, command: str, **arguments: object) -> None:
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(PATIENCE_SECONDS)
            monitor.connect(f"{self.name}.qmp")
            messages = map(json.loads, monitor.makefile())
            for request in ({"execute": "qmp_capabilities"}, {"execute": command, "arguments": arguments}):
                monitor.sendall(json.dumps(request).encode())
                reply = next(message for message in messages if "return" in message or "error" in message)
                if "error" in reply:
                    raise Failure(f"QEMU has refused {command}: {reply}")

    def resize_second_disk(self, size: int) -> None:
        self.tell_emulator("block_resize", device="second", size=size)
        wait_for(
            f"{self.name} sees the new size of its disk",
            lambda: self.run("blockdev --getsize64 /dev/vdb") == str(size),
            seconds=PATIENCE_SECONDS,
        )

    def pull_cable(self) -> None:
        self.tell_emulator("set_link", name="eth0", up=False)

    def plug_cable(self) -> None:
        self.tell_emulator("set_link", name="eth0", up=True)

    def pause(self) -> None:
        """The guest's clock keeps running, so the guest sees the lost time when it resumes."""
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def pause_with_clock(self) -> None:
        """The guest will believe that no time has passed, and that it still has the lock."""
        self.tell_emulator("stop")

    def resume_with_clock(self) -> None:
        self.tell_emulator("cont")

    def journal(self) -> str:
        try:
            return self.run("journalctl --merge --utc --no-hostname")
        except Failure as failure:
            return str(failure)
