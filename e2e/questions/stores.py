"""The stores that the benchmark of queries compares. All listen on loopback."""

import json
import os
import re
import resource
import secrets
import shutil
import subprocess
import time
import uuid
from collections.abc import Callable, Iterable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

from events import RARE_USER, Workload
from harness import ProcessGroup, gateway_arguments, node_arguments, token_entry

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
Command = list[str | Path]
# A command that prints a line for each result, or a function that returns their number.
Question = Command | Callable[[], int]


def eventually(what: str, check: Callable[[], object], seconds: float = 300) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if check():
                return
        except OSError, subprocess.CalledProcessError:
            pass
        time.sleep(0.1)
    raise TimeoutError(what)


def cpu_seconds(pid: int) -> float:
    """The CPU time of a process and its children."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        # This is the id of clock_getcpuclockid. Unlike ticks, that clock resolves a quick question.
        own = time.clock_gettime(~pid << 3 | 2)
    except OSError:
        return 0.0
    own += sum(int(ticks) for ticks in fields[13:15]) / TICKS_PER_SECOND
    return own + sum(cpu_seconds(int(child)) for child in children)


def await_idle(name: str, cpu: Callable[[], float]) -> None:
    def is_idle() -> bool:
        before = cpu()
        time.sleep(2)
        return cpu() - before < 0.15

    eventually(f"{name} stays busy", is_idle)


def size_of(directory: Path) -> int:
    """The bytes of the files in a directory, without RocksDB's log."""
    files = (file for file in directory.rglob("*") if not file.name.startswith("LOG"))
    return sum(file.stat().st_size for file in files if file.is_file())


class Store(ProcessGroup):
    """Server processes, and the commands that ask them each question."""

    port = 18080

    def __init__(self, name: str, directory: Path, host: str) -> None:
        super().__init__(directory / name)
        self.name, self.host = name, host
        self.directory.mkdir()
        self.token = secrets.token_hex(16)

    def stop(self) -> None:
        self.kill(*self.processes, gracefully=True)

    def cpu(self) -> float:
        return sum(cpu_seconds(process.pid) for process in self.processes.values())

    def anonymous_mib(self) -> float:
        """The resident memory of the servers, without the page cache."""
        pids = [process.pid for process in self.processes.values()]
        texts = [Path(f"/proc/{pid}/status").read_text() for pid in pids]
        return sum(int(size) for size in re.findall(r"RssAnon:\s*(\d+)", "".join(texts))) / 1024

    def await_idle(self) -> None:
        await_idle(self.name, self.cpu)

    def fetch(self, path: str, body: bytes | None = None, **headers: str) -> bytes | None:
        """The body of the response, if its status is 200."""
        headers |= {"Authorization": f"Bearer {self.token}", "Content-Type": "application/x-ndjson"}
        with closing(HTTPConnection(self.host, self.port, timeout=60)) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            content = response.read()
            return content if response.status == 200 else None

    def request(self, path: str, body: bytes | None = None) -> bool:
        return self.fetch(path, body) is not None

    def stored_bytes(self) -> int:
        """The size of one copy of the events, with its indexes."""
        return size_of(self.directory / "data")

    def settle(self) -> float:
        """Does the work that writes have deferred. Returns its CPU time."""
        return 0.0

    def start(self) -> None:
        raise NotImplementedError

    def send(self, batches: Iterable[bytes]) -> None:
        raise NotImplementedError

    def commands(self, workload: Workload) -> dict[str, Question]:
        """Returns the questions that this store can answer, by name."""
        raise NotImplementedError


class Creto(Store):
    """A gateway and its nodes."""

    nodes = 4
    # Further flags of the gateway.
    flags: tuple[str, ...] = ()

    def __init__(self, name: str, directory: Path, host: str, binaries: Path) -> None:
        super().__init__(name, directory, host)
        self.binaries, self.chain = binaries.resolve(), self.directory / "chain"
        self.node = self.binaries / "cretoai-node"
        self.protocol, self.sealed_bytes = 1, 0

    def administer(self, *arguments: str | Path) -> str:
        done = subprocess.run([self.node, *arguments], capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{self.name}: {done.stderr}")
        return done.stdout

    def start(self) -> None:
        self.administer("init", f"--nodes={self.nodes}", f"--host={self.host}", self.chain)
        self.register_token("bench", ["submit", "read", "extract"])
        (self.directory / "key").write_bytes(secrets.token_bytes(32))
        self.run_servers()
        # The chain of an earlier release begins with protocol 1.
        said = self.administer("protocol", "3", f"--dir={self.chain}")
        self.protocol = max(map(int, re.findall(r"runs protocol version (\d+)", said)), default=1)
        if self.protocol < 2:
            raise RuntimeError(f"{self.name}'s chain would never seal: {said}")
        self.write_marker()

    def register_token(self, name: str, roles: list[str]) -> None:
        with (self.directory / "tokens").open("a") as tokens:
            tokens.write(token_entry(name, self.token, roles))

    def run_servers(self) -> None:
        node, host = self.node, self.host
        nodes = [f"https://{host}:8{n}80" for n in range(self.nodes)]
        flags = gateway_arguments(self.chain, nodes, f"{host}:{self.port}", f"{host}:19090")
        flags += ["--tokens=tokens", "--key=key", "--stop-grace-ms=0", *self.flags]
        log = self.launch("gateway", [self.binaries / "cretoai-api", *flags])
        pattern = re.compile("loaded the key.*?([0-9a-f]{64})")
        eventually("the gateway's key", lambda: pattern.search(log.read_text()))
        for n in range(self.nodes):
            home = self.chain / f"node-{n}"
            (home / "gateway").write_text(pattern.findall(log.read_text())[0])
            arguments = node_arguments(home, f"{host}:8{n}80")
            self.launch(home.name, [node, *arguments, "--stop-grace-ms=0"])

    def write_marker(self) -> None:
        eventually("a marker event", lambda: self.request("/v1/intake/marker", b"{}\n"))

    def await_indexes(self) -> None:
        # Each request starts with another node.
        for _ in range(self.nodes):
            eventually("the search indexes", lambda: self.request("/v1/sources"))

    def send(self, batches: Iterable[bytes]) -> None:
        for batch in batches:
            while not self.request("/v1/intake/audit", batch):
                time.sleep(0.1)

    def send_once(self, batch: bytes) -> None:
        """As `send`, but a retry stores no copies."""
        until_ms = int(time.time() + 40) * 1_000
        naming = {"Idempotency-Key": str(uuid.uuid4()), "Valid-Until": str(until_ms)}
        eventually("a batch", lambda: self.fetch("/v1/intake/audit", batch, **naming))

    def seal(self) -> float:
        """Stops the servers, and seals all events on each node. Returns the CPU time of sealing."""
        newest = json.loads(self.fetch("/v1/status") or b"")["sequence"]
        # Nodes remember recent ids until a later record is 10 s newer. Those are no lasting bytes.
        time.sleep(11)
        # Only certified records are sealed, and a quiet chain certifies them after a second.
        self.write_marker()
        time.sleep(3)
        self.stop()
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        for n in range(self.nodes):
            said = self.administer("db", "compact", f"--config={self.chain}/node-{n}/node.toml")
            if int(re.findall(r"sealed up to sequence (\d+)", said)[0]) < newest:
                raise RuntimeError(f"node-{n} has not sealed record {newest}: {said}")
        print(f"{self.name}: protocol {self.protocol}, sealed through record {newest}")
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before

    def settle(self) -> float:
        seconds = self.seal()
        self.sealed_bytes = size_of(self.chain / "node-0")
        self.run_servers()
        self.await_indexes()
        self.await_idle()
        return seconds

    def stored_bytes(self) -> int:
        return self.sealed_bytes

    def index_bytes(self) -> int:
        """The size of one node's index. It is complete once the node has stopped."""
        return sum(file.stat().st_size for file in self.chain.glob("node-0/**/*.summary"))

    def paged(self, route: str, **parameters: object) -> Callable[[], int]:
        """Returns a question that follows the pages of a search or a count to their end."""

        def question() -> int:
            query, results = {"topic": "audit", **parameters}, 0
            while body := self.fetch(f"/v1/{route}?{urlencode(query, doseq=True)}"):
                page = json.loads(body)
                results += page["total"] if route == "counts" else len(page["entries"])
                if not page.get("next"):
                    return results
                query |= {"cursor": page["next"], "to": page["to"]}
            raise RuntimeError(f"{self.name} has refused {route} with {query}")

        return question

    def commands(self, workload: Workload) -> dict[str, Question]:
        server = f"--server=http://{self.host}:{self.port}"
        cli: Command = [self.binaries / "cretoai", server, f"--token={self.token}"]
        cli += [f"--home={self.directory}/home"]
        search: Command = [*cli, "-o", "json", "search", "--topic=audit"]
        count: Command = [*cli, "count", "--topic=audit", "--top=1000"]
        curl: Command = ["curl", "-sSf", "--noproxy", "*", f"-HAuthorization: Bearer {self.token}"]
        export = f"http://{self.host}:{self.port}/v1/export?topic=audit"
        two_columns = f"&format=csv&column={workload.user}&column={workload.number}"
        user, unique, part = workload.sample(workload.user), workload.unique, workload.part_of_id
        rare = workload.rare
        questions: dict[str, Question] = {
            "actor by flag": [*search, f"--actor={user}"],
            "actor by query": [*search, f'actor:"{user}"'],
            "substring": [*search, f"--contains={part}"],
            "substring in a member": [*search, f"{unique}:*{part}*"],
            "word": [*search, workload.sample(unique)],
            "field": [*search, f"--field={rare}={workload.sample(rare)}"],
            "count": [*count, workload.denied, "--by=actor"],
            "count by members": [*count, f"{workload.status}:403", f"--by={workload.user}"],
            "count by actor": [*count, "--by=actor"],
            "count by a number": [*count, f"--by={workload.number}"],
            "count by an address": [*count, f"--by={workload.address}"],
            "count that parses each event": [*count, f"{unique}:*"],
            "all": search,
            "all without fields": [*curl, f"{export}&column=event"],
            "two columns": [*curl, export + two_columns],
            "extract": [*cli, "extract", "--topic=audit", f"--file={self.directory}/extract"],
        }
        # A gateway sends the rule of a topic to its nodes as this same parameter.
        rule = {"rule": f"audit=actor:/{workload.user.replace('.', '/')}"}
        sidebar = {"by": ["topic", "actor", "action", "result"], "top": 100, "interval": 1_000}
        for suffix, own in [("", {}), (", with a rule", rule)]:
            questions[f"first screen{suffix}"] = self.paged("counts", **sidebar, **own)
            questions[f"rare actor{suffix}"] = self.paged("entries", q=f"actor:{RARE_USER}", **own)
            questions[f"rare actor by flag{suffix}"] = self.paged("entries", actor=RARE_USER, **own)
        return questions


class Postgres(Store):
    """One server with indexes by id, time, subject and SHA-256, so that each question scans."""

    def __init__(self, name: str, directory: Path, host: str, binaries: Path) -> None:
        super().__init__(name, directory, host)
        self.binaries = binaries
        self.psql: Command = [binaries / "psql", "-AtqX", "-Upostgres", f"-h{host}"]
        self.psql += [f"-p{self.port}", "--set=ON_ERROR_STOP=1"]

    def run(self, script: bytes) -> bool:
        return subprocess.run(self.psql, input=script, check=True, capture_output=True) is not None

    def start(self) -> None:
        # PostgreSQL refuses to run as root.
        user = "nobody" if os.getuid() == 0 else None
        if user:
            shutil.chown(self.directory, user)
        init: Command = [self.binaries / "initdb", "-NU", "postgres", "-E", "UTF8", "data"]
        subprocess.run(init, check=True, capture_output=True, user=user, cwd=self.directory)
        listen = ["-h", self.host, "-p", str(self.port), "-k", str(self.directory)]
        self.launch("server", [self.binaries / "postgres", "-D", "data", *listen], user=user)
        eventually("PostgreSQL", lambda: self.run(b"select 1"))
        self.run(
            b"create table t (id bigserial primary key, at timestamptz default now(), e text);"
            b"create index on t (at); create index on t ((e::json->>'subject'));"
            # A cast to bytea takes a backslash for an escape.
            rb"create index on t (sha256(replace(e, '\', '\\')::bytea));"
        )

    def send(self, batches: Iterable[bytes]) -> None:
        # COPY would take the backslashes of JSON strings for its own escapes.
        escaped = (batch.replace(b"\\", b"\\\\") for batch in batches)
        self.run(b"".join(b"copy t (e) from stdin;\n%b\\.\n" % batch for batch in escaped))

    def stored_bytes(self) -> int:
        return int(subprocess.check_output([*self.psql, "-cselect pg_total_relation_size('t')"]))

    def settle(self) -> float:
        before = self.cpu()
        self.run(b"checkpoint")
        return self.cpu() - before

    def commands(self, workload: Workload) -> dict[str, Question]:
        def member(path: str) -> str:
            return f"e::json #>> '{{{path.replace('.', ',')}}}'"

        user, select = member(workload.user), "select e from t where"
        count = f"select {user}, count(*) from t where {member(workload.status)} = '403' group by 1"
        actor = f"{select} {user} = '{workload.sample(workload.user)}'"
        part, rare = workload.part_of_id, workload.rare
        statements = {
            "actor by flag": actor,
            "actor by query": actor,
            "substring": f"{select} e ilike '%{part}%'",
            "substring in a member": f"{select} {member(workload.unique)} like '%{part}%'",
            "word": f"{select} e ilike '%{workload.sample(workload.unique)}%'",
            "field": f"{select} {member(rare)} = '{workload.sample(rare)}'",
            "count": count,
            "count by members": count,
            "all": "copy (select e from t) to stdout",
            "all without fields": "copy (select e from t) to stdout",
        }
        return {name: [*self.psql, "-c", statement] for name, statement in statements.items()}


class VictoriaLogs(Store):
    """One server with its defaults."""

    def __init__(self, name: str, directory: Path, host: str, binary: Path) -> None:
        super().__init__(name, directory, host)
        self.binary = binary.resolve()

    def start(self) -> None:
        listen = f"-httpListenAddr={self.host}:{self.port}"
        self.launch("server", [self.binary, "-storageDataPath=data", listen])
        eventually("VictoriaLogs", lambda: self.request("/health"))

    def send(self, batches: Iterable[bytes]) -> None:
        for batch in batches:
            if not self.request("/insert/jsonline?_msg_field=subject,requestURI", batch):
                raise RuntimeError("VictoriaLogs refused a batch")

    def commands(self, workload: Workload) -> dict[str, Question]:
        count = f"{workload.status}:=403 | stats by ({workload.user}) count()"
        actor = f'{workload.user}:="{workload.sample(workload.user)}"'
        queries = {
            "actor by flag": actor,
            "actor by query": actor,
            "rare actor": f'{workload.user}:="{RARE_USER}"',
            "substring": f'*:~"{workload.part_of_id}"',
            "substring in a member": f'{workload.unique}:~"{workload.part_of_id}"',
            "word": f'*:"{workload.sample(workload.unique)}"',
            "field": f'{workload.rare}:="{workload.sample(workload.rare)}"',
            "count": count,
            "count by members": count,
            "count by actor": f"* | top 1000 by ({workload.user})",
            "count by a number": f"* | top 1000 by ({workload.number})",
            "count by an address": f"* | top 1000 by ({workload.address})",
            "two columns": f"* | fields {workload.user}, {workload.number}",
            "all": "*",
            "all without fields": "*",
        }
        url = f"http://{self.host}:{self.port}/select/logsql/query"
        curl: Command = ["curl", "--silent", "--fail", "--noproxy", "*", url, "--data-urlencode"]
        return {name: [*curl, f"query={query}"] for name, query in queries.items()}
