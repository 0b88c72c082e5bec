"""Writes `clients/vectors/cases`: `PYTHONPATH=src python tests/write_cases.py`.

Signatures are randomised, so a run replaces every file. The lines of an accepted case come from
the Python verifier and are checked for a phrase here; review them in the diff of `index.json`.
"""

import base64
import gzip
import hashlib
import json
from copy import copy
from pathlib import Path

from builder import TIME_MS, Chain, End
from cretoai import verify, verify_proof

CASES = Path(__file__).parents[2] / "vectors" / "cases"
DATA = b"The parties agree.\n"
OTHER_FORMAT = (
    "it has another format; it may be a server's error or sign-in page, or was compressed, "
    "encoded or saved as text; unpack or decode it, or download it unchanged"
)
CHANGED = "it may have been changed in transfer, or saved as text; copy or download it again"
index: dict[str, dict[str, object]] = {}


def save(name: str, content: bytes | str) -> str:
    (CASES / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return name


def accept(name: str, phrase: str, file: str, genesis: str = "chain.genesis", **more: str) -> None:
    def read(name: str) -> bytes:
        return (CASES / name).read_bytes()

    pin, epochs = more.get("pin"), read(more["epochs"]) if "epochs" in more else None
    if "data" in more:
        result = verify_proof(read(file), read(genesis), read(more["data"]), pin=pin, epochs=epochs)
    else:
        result = verify(read(file), read(genesis), pin=pin, epochs=epochs)
    assert phrase in result.report, (name, result.report)
    says = result.report.split("\n")
    index[name] = {"file": file, "genesis": genesis, **more, "says": says, "final": result.is_final}


def refuse(name: str, cause: str, file: str, genesis: str = "chain.genesis", **more: str) -> None:
    index[name] = {"file": file, "genesis": genesis, **more, "refuses": cause}


def outcomes(chain: Chain) -> None:
    expired = save("expired.receipt", chain.prove(outcome=2).receipt)
    accept("expired copy", "expired: not final", expired)
    topic = "\U0001fae8\U0001fae9\u202e\u00a0\ue000\U000e0041\u0301"
    shown = "\U0001fae8\U0001fae9\\u{202e}\\u{a0}\\u{e000}\\u{e0041}\u0301"
    accept("topic of new Unicode", shown, save("topic.receipt", chain.prove(topic=topic).receipt))


def epochs(chain: Chain) -> None:
    """The genuine history has the validators 0, 1 and 2 in turn, and ends epochs at 10 and 20."""
    ends = [End(10, [0], [1]), End(20, [1], [2])]
    pin = chain.pin(2, [2])
    old = save("epoch-0.receipt", chain.prove().receipt)
    new = save("epoch-2.receipt", chain.prove(25, [2], ends).receipt)
    steps = save("chain.epochs", chain.epochs(ends[:1]))
    forged = save("past-end.receipt", chain.prove(31).receipt)
    fake = [End(8, [0], [7]), End(9, [7], [7]), End(10, [7], [7])]
    fork = save("fork.receipt", chain.prove(31, [7], fake).receipt)
    accept("epoch 0", f"signed by 1 of 1 validators of epoch 0, pin {chain.pin(0, [0])}", old)
    accept("pinned epoch", pin, new, pin=pin)
    accept("later than the pin", pin, new, pin=chain.pin(1, [1]))
    accept("earlier than the pin", "closed epoch 0; to rule out", old, pin=pin)
    accept("within a closed epoch", "its end, sequence 10", old, pin=pin, epochs=new)
    last = save("last.receipt", chain.prove(by="last").receipt)
    accept("checkpoint that closes the epoch", "closed epoch 0", last)
    refuse("past the end, by a receipt", "31 is past the end of epoch 0", forged, epochs=new)
    refuse("past the end, by a list", "31 is past the end of epoch 0", forged, epochs=steps)
    other = save("other-end.receipt", chain.prove(10).receipt)
    refuse("another last record", "conflicting epoch chains", other, epochs=steps)
    refuse("fork against the pin", f"but the pin is {pin}", fork, pin=pin)
    refuse("longer fork", "conflicting epoch chains", fork, epochs=new)
    refuse("longer fork as the epochs", "conflicting epoch chains", new, epochs=fork)
    refuse("epochs against the pin", "but the pin is", old, pin=pin, epochs=fork)
    for name, cause, signed in [
        ("before-start", "10 is before epoch 1", chain.prove(10, [1], ends[:1])),
        ("ends-descend", "ends at sequence 9", chain.prove(25, [2], [ends[0], End(9, [1], [2])])),
        ("no-members", "in order of their ids", chain.prove(7, [], [End(3, [0], [])])),
        ("unordered", "in order of their ids", chain.prove(7, [1, 2], [End(3, [0], [2, 1])])),
        ("one-id-twice", "in order of their ids", chain.prove(7, [1], [End(3, [0], [1, 1])])),
    ]:
        refuse(name.replace("-", " "), cause, save(f"{name}.receipt", signed.receipt))
    once = Chain(origin=chain.origin(100))
    save("once.genesis", once.genesis)
    save("twice.genesis", Chain(origin=once.origin(200)).genesis)
    save("early.genesis", Chain(origin=chain.origin(6)).genesis)
    restored = save("before-restore.receipt", once.prove(100).receipt)
    refuse("before a restored chain", "100 is before epoch 0", restored, "once.genesis")


def quorums() -> None:
    """Epoch 1 has six validators, or three, and each protocol version in turn."""
    chain, six = Chain(), list(range(6))
    genesis = save("raised.genesis", chain.genesis)
    grown, three = [End(10, [0], six)], [End(10, [0], six[:3])]
    versions = {version: copy(chain) for version in (3, 4, 5)}
    for version, raised in versions.items():
        raised.raised = version

    def receipt(name: str, version: int, signers: int, ends: list[End]) -> str:
        return save(f"{name}.receipt", versions[version].prove(15, six[:signers], ends).receipt)

    accept("four of six", "signed by 4 of 6", receipt("four-of-six", 4, 4, grown), genesis)
    for name, version, signers, ends in [
        ("three-of-six", 4, 3, grown),
        ("four-of-six-in-protocol-3", 3, 4, grown),
        ("two-of-three", 4, 2, three),
    ]:
        refuse(name.replace("-", " "), "quorum", receipt(name, version, signers, ends), genesis)
    unsupported, later = "protocol version 5 is unsupported", versions[5]
    ends = [End(10, [0], [1]), End(20, [1], [2])]
    refuse("later protocol", unsupported, receipt("protocol-5", 5, 1, [End(10, [0], [0])]), genesis)
    short = save("protocol-5-short.receipt", later.prove(25, [2], ends, short=True).receipt)
    pinned = save("protocol-5.epochs", later.epochs(ends, 1))
    pin = later.pin(2, [2])
    refuse("later protocol at the pin", unsupported, short, genesis, epochs=pinned, pin=pin)


def short_receipts(chain: Chain) -> None:
    """The history is that of `epochs`, and epoch 2 ends at 30."""
    ends = [End(10, [0], [1]), End(20, [1], [2]), End(30, [2], [3])]
    pin, later = chain.pin(2, [2]), chain.pin(3, [3])
    signed = chain.prove(25, [2], ends[:2], data=DATA, by="commit", short=True)
    short, proof = save("short.receipt", signed.receipt), save("short.proof", signed.proof())
    whole = chain.epochs(ends[:2])
    trust, tail = save("two.epochs", whole), save("from-pin.epochs", chain.epochs(ends, 1))
    accept("short", pin, short, epochs=trust)
    accept("short proof", "the given data", proof, epochs=trust, pin=pin, data="data.txt")
    accept("short with a long receipt", pin, short, epochs="epoch-2.receipt")
    accept("short from a pin", "its end, sequence 30", short, epochs=tail, pin=pin)
    accept("long from a pin", "its end, sequence 30", "epoch-2.receipt", epochs=tail, pin=pin)
    accept("long before a pin", "closed epoch 0; to rule", "epoch-0.receipt", epochs=tail, pin=pin)
    needs = "needs the validators of epoch 2"
    refuse("short alone", f"{needs}, of which a pin has only the hash", short, pin=pin)
    refuse("short with older epochs", needs, short, epochs="chain.epochs")
    refuse("short as the epochs", needs, "epoch-0.receipt", epochs=short)
    refuse("short against the pin", "but the pin is", short, epochs=trust, pin=chain.pin(1, [7]))
    refuse("short with a fork", "certificate", short, epochs="fork.receipt")
    refuse("short of another chain", "but the genesis is", short, "once.genesis")
    refuse("trust file without its pin", "starts at epoch 2", short, epochs=tail)
    refuse("trust file after the pin", "needs the pin", short, epochs=tail, pin=chain.pin(1, [1]))
    refuse("trust file of another pin", "but the pin is", short, epochs=tail, pin=chain.pin(2, [7]))
    refuse("short before the pin", "starts at a later pin", short, epochs=tail, pin=later)
    refuse("fork against a pinned file", "conflicting epoch", "fork.receipt", epochs=tail, pin=pin)
    for name, cause, sequence in [("early", "20 is before epoch 2", 20), ("late", "past the", 31)]:
        outside = chain.prove(sequence, [2], ends[:2], short=True)
        file = save(f"short-{name}.receipt", outside.receipt)
        refuse(f"short and {name}", cause, file, epochs=tail, pin=pin)
    refuse("trust file as the receipt", "it is a trust file", trust)
    refuse("trust file cut short", "cut short", short, epochs=save("cut.epochs", whole[:300]))
    newline = save("newline.epochs", chain.epochs(ends[:1]) + b"\n")
    refuse("trust file with a newline", "a line break follows", short, epochs=newline)
    refuse("error as the trust file", f"trust file: {OTHER_FORMAT}", short, epochs="problem.json")
    refuse("genesis as the trust file", "it is a genesis", short, epochs="chain.genesis")


def proofs(chain: Chain) -> None:
    data, other = save("data.txt", DATA), save("other.txt", DATA.replace(b".", b"?"))
    signed = chain.prove(data=DATA, by="commit")
    digest = f"sha256:{hashlib.sha256(DATA).hexdigest()}".encode()
    whole = save("bytes.proof", signed.proof())
    notarized = save("digest.proof", chain.prove(data=digest, topic="contracts").proof())
    accept("proof of bytes", "recorded at 2026-09-21T14:13:21.234Z", whole, data=data)
    accept("proof of a digest", "the digest of the given data", notarized, data=data)
    accept("proof without data", "no data was compared", whole)
    timeless = save("timeless.proof", signed.proof(timed=False))
    accept("proof without a time", "does not include the record's time", timeless, data=data)
    refuse("other bytes", "the data is not that of payload", whole, data=other)
    refuse("other digest", "the data is not that of payload", notarized, data=other)
    refuse("data with a plain receipt", "a plain receipt lacks", "epoch-0.receipt", data=data)
    times = [time.to_bytes(8, "little") for time in (TIME_MS, TIME_MS - 1)]
    earlier = save("other-time.proof", signed.proof().replace(times[0], times[1], 1))
    refuse("other time", "its time is not that of the record", earlier)
    expired = save("expired.proof", chain.prove(data=DATA, outcome=2).proof())
    refuse("proof of an expired copy", "not show that the payload executed", expired, data=data)
    refuse("proof cut short", "cut short", save("cut.proof", signed.proof()[:200]))
    refuse("later proof version", "version 2", save("version-2.proof", b"creto proof\2 and more"))


def geneses(chain: Chain) -> None:
    receipt = "epoch-0.receipt"
    unsigned = save("unsigned.genesis", Chain(signed=[]).genesis)
    refuse("unsigned genesis", "signatures of the chain's admins", receipt, unsigned)
    two = save("two.genesis", Chain([0, 1]).genesis)
    refuse("genesis of two", "1 or 3 to 31 validators", receipt, two)
    value = base64.b64encode(chain.genesis).decode()
    rest = "kind: ConfigMap\nmetadata:\n  name: prod-genesis\n"
    manifest = f"apiVersion: v1\nbinaryData:\n  genesis: {value}\n{rest}"
    lines = "".join(f"    {value[at : at + 76]}\n" for at in range(0, len(value), 76))
    block = f"apiVersion: v1\nbinaryData:\n  genesis: |-\n{lines}{rest}"
    document = {"apiVersion": "v1", "binaryData": {"genesis": value}, "kind": "ConfigMap"}
    for name, content in {
        "genesis.yaml": manifest.encode(),
        "genesis.json": json.dumps(document).encode(),
        "genesis-utf-16.yaml": manifest.replace("\n", "\r\n").encode("utf-16"),
        "genesis-block.yaml": block.replace("\n", "\r\n").encode("utf-8-sig"),
    }.items():
        accept(f"ConfigMap {name}", "executed", receipt, save(name, content))
    refuse("other ConfigMap", "without binaryData.genesis", receipt, save("other.yaml", rest))
    refuse("cut ConfigMap", "cut short", receipt, save("cut.yaml", manifest[:301]))
    several = "".join(manifest.replace(value, letter * 64) for letter in "AB")
    refuse("two ConfigMaps", "several chains", receipt, save("several.yaml", several))
    refuse("genesis as the receipt", "it is a genesis", "chain.genesis")
    refuse("ConfigMap as the receipt", OTHER_FORMAT, "genesis.yaml")
    refuse("receipt as the genesis", "it is a receipt", receipt, receipt)
    refuse("proof as the genesis", "it is a proof file", receipt, "bytes.proof")


def wrong_files() -> None:
    receipt = (CASES / "epoch-0.receipt").read_bytes()
    start = receipt[:300]
    problem = {"status": 404, "detail": 'payload "9" is not ready'}
    for name, cause, content in [
        ("problem.json", OTHER_FORMAT, json.dumps(problem)),
        ("status.json", OTHER_FORMAT, '{"id": "aa"}'),
        ("sign-in.html", OTHER_FORMAT, "\n<!doctype html><title>Sign in</title>\n"),
        ("headers.txt", OTHER_FORMAT, "HTTP/1.1 200 OK\r\n\r\n"),
        ("words.txt", OTHER_FORMAT, "404 page not found\n"),
        ("base64.txt", OTHER_FORMAT, base64.encodebytes(start)),
        ("hex.txt", OTHER_FORMAT, start.hex()),
        ("utf-16.bin", OTHER_FORMAT, start.decode("latin-1").encode("utf-16")),
        ("bom.bin", OTHER_FORMAT, b"\xef\xbb\xbf" + start),
        ("replaced.bin", CHANGED, start.decode(errors="replace")),
        ("crlf.bin", CHANGED, receipt.replace(b"\n", b"\r\n")),
        ("gzip.bin", OTHER_FORMAT, gzip.compress(start)),
        ("binary.bin", OTHER_FORMAT, b"\x7b\0\1" + start),
        ("version-2.bin", "version 2", b"\2" + start[1:]),
        ("zeros.bin", "only zero bytes", bytes(100)),
        ("empty.bin", "it is empty", b""),
    ]:
        refuse(f"{name} as the receipt", cause, save(name, content))
        refuse(f"{name} as the genesis", cause, "epoch-0.receipt", name)
    refuse("trailing newline", "a line break follows", save("newline.receipt", receipt + b"\n"))
    refuse("extra bytes", "3 extra bytes", save("extra.receipt", receipt + b"abc"))
    refuse("receipt cut short", "cut short", save("cut.receipt", start))
    cut = save("cut.genesis", (CASES / "chain.genesis").read_bytes()[:300])
    refuse("genesis cut short", "cut short", "epoch-0.receipt", cut)


def main() -> None:
    CASES.mkdir(exist_ok=True)
    chain = Chain()
    save("chain.genesis", chain.genesis)
    for write in (outcomes, epochs, proofs, short_receipts, geneses):
        write(chain)
    wrong_files()
    quorums()
    save("index.json", json.dumps(index, indent=1) + "\n")


if __name__ == "__main__":
    main()
