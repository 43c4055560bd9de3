"""Runs the code blocks of a page of the guide in order, as its reader would, and compares their output.

What a block is for is in its info string:

    console          After the prompt `$ `, optionally with a host before it, is a command, continued on lines after
                     `> `. The lines that follow are its output. A command without shown output must succeed.
    console server   The same, but the last command keeps running. The page continues when its output has appeared.
    console servers  All commands keep running. All are started before the page waits for their output.
    console tty      As `console`, but each command prints to a terminal instead of a pipe, in a shell of its own.
    console case     Not run here, nor is `console case fails`: `scenarios/recovery` runs them, each after its failure.
    python, toml,    If the first line is a comment with a file name, the block is saved as that file. Any other
    ini, bash        Python block is run, and the comment after each `print(...)` is the line that it prints.
    text             Not run: a form, or an excerpt of output.
    sh               Not run: commands that need what a test lacks, such as a package, or that another test runs.

In shown output, `…` stands for any text, and on a line of its own for any lines. The comment `<!-- test: COMMAND -->`
runs a command that no reader needs, with the page itself in `$PAGE`: `stop` ends all servers, as Ctrl-C does, and
`serve COMMAND` starts one, which is ready when it has printed a URI or `ready`.

A shown line that ends with a question and a `y`, as in `(y/n)?y`, is answered at a terminal. A question that the page
does not show gets no answer. So no page needs `--yes`, which would also agree to questions that its reader must see.

A page should show real output, also where that has times, ids or hashes. `<!-- test: varies 8155 3f2a -->` names such
values in the output of the next block. Each then stands for any text, and the widths of columns may differ too.

All hosts are one machine, until `<!-- test: hosts alpha beta -->` makes these separate machines (see `hosts.py`). From
then on, a command after `alpha$ ` runs on that host, also in a comment; files are saved on all hosts; `stop alpha` ends
only the servers there, and `crash alpha` kills them. `start alpha beta` runs each host's directory from `cluster init`,
and `restart alpha beta` stops and starts them in turn.

`<!-- test: machines alpha beta -->` adds hosts with systemd, sshd and a firewall (see `machines.py`), and
`power-off alpha` cuts the power of one.
"""

import itertools
import os
import pty
import re
import shlex
import shutil
import signal
import subprocess
import termios
import threading
import time
from pathlib import Path

from .hosts import sh
from .isolation import ROOT
from .lab import OWN_NAME
from .processes import LONG_PATIENCE, PATIENCE

#: A shell function with which a node has more than the usual minute to return.
PATIENT_NSCTL = 'nsctl() { [[ $2 =~ ^(apply|wait|rotate-key)$ ]] && set -- --timeout 300 "$@"; command nsctl "$@"; }'

# Names and addresses of the hosts that the guide speaks of: all of them are this namespace.
HOSTS = {"alpha": "10.9.0.2", "beta": "10.9.0.3", "gamma": "10.9.0.4"}

NOT_RUN = ("text", "sh", "console case", "console case fails")

FENCE = re.compile(r"^( *)```(.*)$")
PROMPT = re.compile(r"^([a-z]*)\$ (.*)$")
FILE = re.compile(r"^# (\S+\.(?:py|sh|toml|yml|service))$")
QUESTION = r"(\(y/n\)\? ?|\[y/N\] )"
PRINTS = re.compile(r"^ *print\(.*\)  # (.*)$")


class Wrong(Exception):
    """A block did not do what the page says."""


def blocks(text):
    """Yields (line number, info, body) of each code block and control comment."""
    lines = enumerate(text.splitlines(), 1)
    for number, line in lines:
        comment = line.strip()
        if comment.startswith("<!-- test: "):
            yield number, "test", [comment.removeprefix("<!-- test: ").removesuffix(" -->")]
        elif fence := FENCE.match(line):
            indent, info = fence.groups()
            # This takes the fence at the end, too.
            inner = itertools.takewhile(lambda entry: not FENCE.match(entry[1]), lines)
            body = [line.removeprefix(indent) for _, line in inner]
            yield number, info, body


def commands(body):
    """Returns the commands of a console block, each as [text, lines of output, host]."""
    found, is_open = [], False
    for line in body:
        if prompt := PROMPT.match(line):
            found.append([prompt[2], [], prompt[1]])
            is_open = True
        elif is_open and line.startswith("> "):
            found[-1][0] += "\n" + line[2:]
        elif found:
            found[-1][1].append(line)
            is_open = False
        else:
            raise Wrong(f"output before the first command: {line}")
    return found


def blur(lines, values):
    """Returns a block with `…` in place of each value that varies, and a tab for each gap between columns."""
    for value in values:
        marked = [re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", "…", line) for line in lines]
        if marked == lines:
            raise Wrong(f"the block does not have {value}, which is said to vary")
        lines = [re.sub(" {2,}", "\t", line) for line in marked]
    return lines


def pattern(lines):
    """Returns the regular expression of shown output."""
    parts = []
    for line in lines:
        any_text = ".*".join(re.escape(part) for part in line.rstrip().split("…"))
        any_text = any_text.replace(re.escape("\t"), " +")
        parts.append(r"(?:.*\n)*?" if line.strip() == "…" else any_text + r" *\n")
    return re.compile("".join(parts))


def cases(path):
    """Returns the `console case` blocks of each section that has some. A block is a list of (command, shown, host)."""
    found = {}
    for section in (ROOT / path).read_text(encoding="utf-8").split("\n## "):
        for _, info, body in blocks(section):
            if info.startswith("console case"):
                prefix = {"console case": "", "console case fails": "! "}[info]
                block = [(prefix + text, shown, host) for text, shown, host in commands(body)]
                found.setdefault(section.partition("\n")[0], []).append(block)
    return found


def compare(command, shown, output):
    if not pattern(shown).fullmatch(output if output.endswith("\n") or not output else output + "\n"):
        raise Wrong(f"$ {command}\n--- the page shows\n" + "\n".join(shown) + f"\n--- it prints\n{output}")


class Terminal:
    """One shell for all commands of a page, so that variables last from one block to the next."""

    def __init__(self, before=()):
        self.keyboard, self.device = pty.openpty()
        self.shell = subprocess.Popen(
            [*before, "bash", "--norc"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
            pass_fds=[self.device],
        )
        self.count, self.patience = 0, PATIENCE

    def run(self, command, yes_count=0):
        """Returns the exit code and the output of a command, whose first `yes_count` questions get a yes."""
        source = "< /dev/null"
        if yes_count:
            termios.tcflush(self.device, termios.TCIFLUSH)
            # Ctrl-D answers any further question.
            os.write(self.keyboard, b"y\n" * yes_count + b"\x04" * 10)
            source = f"<&{self.device}"
        self.count += 1
        end = f"== end {self.count} "
        self.shell.stdin.write(f"eval {shlex.quote(command)} {source}\nprintf '\\n{end}%s\\n' $?\n")
        self.shell.stdin.flush()
        limit = threading.Timer(self.patience, os.killpg, (self.shell.pid, signal.SIGKILL))
        limit.start()
        output = []
        for text in self.shell.stdout:
            if text.startswith(end):
                limit.cancel()
                # The newline before the mark is not part of the output.
                return int(text[len(end) :]), "".join(output).removesuffix("\n")
            # The shell reports the end of a killed background command when it likes.
            if not re.match(r"bash: line \d+: +\d+ (Killed|Terminated) ", text):
                output.append(text)
        limit.cancel()
        raise Wrong(f"$ {command}\nended the shell, or took more than {self.patience} s:\n{''.join(output)}")


class Page:
    """The terminals and servers of a page's reader."""

    def __init__(self, lab):
        self.lab, self.hosts = lab, lab.hosts
        self.terminals = {"": Terminal()}
        self.servers = {}
        self.server_count = 0
        self.varying = []

    def run(self, info, body):
        """Runs one block."""
        if info != "test":
            body = blur(body, self.varying)
            self.varying = []
        if info == "test":
            self.control(body[0])
        elif info == "console":
            for command in commands(body):
                self.command(*command)
        elif info == "console tty":
            for text, shown, host in commands(body):
                self.command(shlex.join(["python", "-I", str(ROOT / "tests/lab/at_terminal.py"), text]), shown, host)
        elif info == "console server":
            *first, last = commands(body)
            for command in first:
                self.command(*command)
            self.serve(*last)()
        elif info == "console servers":
            for wait in [self.serve(*command) for command in commands(body)]:
                wait()
        elif info not in NOT_RUN and body and (name := FILE.match(body[0])):
            for home in [Path(), *(host.home for host in self.hosts.values())]:
                (home / name[1]).write_text("\n".join(body) + "\n", encoding="utf-8")
        elif info == "python":
            with open("block.py", "w", encoding="utf-8") as file:
                file.write("\n".join(body) + "\n")
            self.command("python block.py", [match[1] for line in body if (match := PRINTS.match(line))])
        elif info not in NOT_RUN:
            raise Wrong(f"a block of the type {info!r}, which the test does not know")

    def control(self, text):
        word, _, rest = text.partition(" ")
        if word == "stop":
            self.stop(rest)
        elif word == "varies":
            self.varying = rest.split()
        elif word == "crash":
            self.stop(rest, signal.SIGKILL)
        elif word == "start":
            ready = ["…", "URI = …"]
            for wait in [self.serve(f"hearthd --config {host}/hearthd.toml", ready, host) for host in rest.split()]:
                wait()
        elif word == "restart":
            for host in rest.split():
                self.stop(host)
                self.control(f"start {host}")
        elif word in ("hosts", "machines"):
            for address in [] if self.hosts else HOSTS.values():
                sh(f"ip address delete {address}/24 dev lan")
            if word == "hosts":
                self.lab.add_hosts(*rest.split())
            else:
                self.lab.add_machines(*rest.split())
                self.command(PATIENT_NSCTL, [])
        elif word == "power-off":
            self.hosts[rest].power_off()
        elif word == "serve":
            self.serve(rest, ["…", "…URI = …"] if "hearthd" in rest or "-ns" in rest else ["ready"])()
        elif prompt := PROMPT.match(text):
            self.command(prompt[2], [], prompt[1])
        else:
            self.command(text, [])

    def machine(self, host):
        """Returns the separate host that a prompt stands for, or "" for the page's own machine."""
        if self.hosts and host not in ("", "admin", OWN_NAME, *self.hosts):
            raise Wrong(f"there is no host {host}")
        return host if host in self.hosts else ""

    def command(self, text, shown, host=""):
        if (host := self.machine(host)) not in self.terminals:
            self.terminals[host] = Terminal(self.hosts[host].enter())
        if self.hosts:
            # One command of the administrator may restart every node in turn.
            self.terminals[""].patience = LONG_PATIENCE
        yes_count = sum(bool(re.search(QUESTION + "y$", line)) for line in shown)
        code, output = self.terminals[host].run(text, yes_count)
        if yes_count:
            # The reader's terminal shows each answer.
            output = re.sub(QUESTION, r"\1y\n", output, count=yes_count)
        if shown:
            compare(text, shown, output)
        if code != 0 and (yes_count or not shown):
            raise Wrong(f"$ {text}\nexit code {code}\n{output}")

    def serve(self, text, shown, host=""):
        """Starts a server in a terminal of its own. Returns a function that waits for its output."""
        if not shown:
            raise Wrong(f"$ {text}\nThe output of a server must be shown: it tells when the server is ready.")
        log, host = f"server-{self.server_count}.log", self.machine(host)
        self.server_count += 1
        words = [*(self.hosts[host].enter() if host else []), "bash", "--norc", "-c", text]
        with open(log, "w") as output:
            server = subprocess.Popen(words, stdout=output, stderr=output, start_new_session=True)
        self.servers[server] = host

        def wait():
            deadline = time.monotonic() + PATIENCE
            while True:
                with open(log) as output:
                    printed = output.read()
                # A server may log more after the last line that the page shows.
                if pattern(shown).match(printed):
                    return
                if time.monotonic() > deadline or server.poll() is not None:
                    compare(text, shown, printed)
                time.sleep(0.05)

        return wait

    def stop(self, host="", how=signal.SIGINT):
        """Ends the servers of a separate host, or all."""
        servers = [server for server, place in self.servers.items() if host in ("", place)]
        if host and not servers:
            raise Wrong(f"no server runs on {host}")
        for server in servers:
            if server.poll() is None:
                os.killpg(server.pid, how)
        for server in servers:
            server.wait(PATIENCE)
            del self.servers[server]


def run_page(lab, path, **variables):
    """Runs a page, given by its path in the repository."""
    __tracebackhide__ = True
    for folder in "examples", "deploy", "python/hearth":
        shutil.copytree(ROOT / folder, folder)
    os.environ.update(PAGE=str(ROOT / path), **variables)
    # nsctl may read a configuration file that the page writes into its home directory.
    del os.environ["NSCTL_CONFIG"]
    del os.environ["HEARTH_BIN_DIR"]
    for name, address in [] if lab.hosts else HOSTS.items():
        sh(f"ip address add {address}/24 brd + dev lan; echo {address} {name} >> hosts")
    sh("mount -n -t tmpfs tmpfs /var/lib")
    page = Page(lab)
    for number, info, body in blocks((ROOT / path).read_text(encoding="utf-8")):
        try:
            page.run(info, body)
        except Wrong as wrong:
            raise Wrong(f"{path}:{number}: {wrong}") from None
    page.stop()
