"""Types what a page of the documentation says, word for word, and compares what comes.

    node1$ quoratectl cluster join-token | head -n 1
    qj_…
    node2$ quorate join --peer node1:7400 --token qj_…

The text before `$` says where. In what a page shows, `…` stands for anything, and what is different each time may be: ids, times, how far nodes
are. A command that shows nothing has to succeed. In what is typed, `qj_…` is the last word that began like that, and `--option …` what a command
has last printed after that option. `$ cat FILE` writes the file that follows.
"""
import pathlib, re, shlex, subprocess, threading, time
from dataclasses import dataclass, field

# In no command of a page does anything take longer than this.
SECONDS_MAX = 300
# What only looks is typed again for so long, until it shows what the page says: nodes come and go within seconds.
PATIENCE = 60
LOOKS = re.compile(r"cluster status$|/readyz$")
CHANGING = re.compile(
    r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b[0-9a-f]{32}\b|\b(revision|term|index|entry|after|level):? \d+(?![\d-])|\b\d+ (bytes|ms|s)\b|\b\d+m?s\b"
    r"|(?<= (yes|.no))( ([-+]?\d+(ms)?|-)){4}"
)
# The pages show the version of the release, and the programs under test have a suffix.
SUFFIX = re.compile(r"(?<=\d)\+(dev|\d+\.g\w{7})\b")
# On a busy machine the cluster may take longer to answer for a limit than requests wait for it by default.
PATIENT = "echo 'defaults: { allowance_wait: 10s }' >patient.yaml && quoratectl apply -f patient.yaml"


@dataclass
class Typed:
    """A command of a page, and what the page shows of its output."""

    line: int
    place: str
    command: str
    shown: list = field(default_factory=list)


def typed(page):
    """The commands of a page, in their order."""
    found, current = [], None
    for number, line in enumerate(pathlib.Path(page).read_text().splitlines(), 1):
        if line and not line.startswith("    "):
            current = None
            continue
        line = line[4:].rstrip()
        prompt = re.match(r"([a-z]*\d?)\$ (.*)", line)
        if prompt:
            current = Typed(number, prompt[1], prompt[2])
            found.append(current)
        elif current and line.startswith("> ") and not current.shown:
            current.command += "\n" + line[2:]
        elif current:
            current.shown.append(line)
    for one in found:
        while one.shown and not one.shown[-1]:
            one.shown.pop()
    return found


class Shell:
    """A shell that keeps its variables and its folder from one command to the next."""

    def __init__(self, *command, **options):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)

    def __call__(self, command):
        """Runs it, and returns its exit code and what it printed."""
        # Without an input of its own a command would read those after it.
        self.process.stdin.write(f"eval {shlex.quote(command)} </dev/null; printf '\\0%d\\n' $?\n".encode())
        self.process.stdin.flush()
        late = threading.Timer(SECONDS_MAX, self.process.kill)
        late.start()
        output = b""
        while b"\0" not in output:
            more = self.process.stdout.readline()
            assert more, f"the shell ended, or took longer than {SECONDS_MAX} s: {command}\n{output.decode()}"
            output += more
        late.cancel()
        output, code = output.decode().split("\0")
        return int(code), output


def follow(page, commands, shells):
    """Types these commands of a page. `shells` has those of each place."""
    outputs = ""

    def last(word):
        found = re.findall(rf"(?<!\S){re.escape(word[1])}[^\s…]+", outputs)
        assert found, f"no command has printed {word[0]}"
        return found[-1]

    for one in commands:
        place = f"{page}:{one.line}: {one.place}$ {one.command}"
        file = re.fullmatch(r"cat (\S+)", one.command)
        if file and one.shown:
            text = "".join(line + "\n" for line in one.shown)
            command, shown = f"printf %s {shlex.quote(text)} >{file[1]}", []
        else:
            command, shown = re.sub(r"(\b\w+_|--[\w-]+ )…", last, one.command), one.shown
        for shell in shells[one.place]:
            end = time.monotonic() + (PATIENCE if LOOKS.search(command) else 0)
            code, output = shell(command)
            while shown and not same(shown, output) and time.monotonic() < end:
                time.sleep(0.2)
                code, output = shell(command)
            outputs += output
            if shown:
                assert same(shown, output), f"{place}\nshows\n" + "\n".join(shown) + f"\nand prints\n{output}"
            else:
                assert code == 0, f"{place}\nends with {code}\n{output}"


def same(shown, output):
    """Whether an output is what a page shows."""

    def plain(lines):
        return CHANGING.sub("#", SUFFIX.sub("", "\n".join(" ".join(line.split()) for line in lines)))

    pattern = re.sub(r"(\\ )?…(\\ )?", ".*?", re.escape(plain(shown)))
    return re.fullmatch(pattern, plain(output.strip("\n").splitlines()), re.DOTALL) is not None
