"""Writes extracts of 100,000 and 1,000,000 entries into the working directory."""

from builder import Chain
from forger import Fork, at
from write_audits import event, save

if __name__ == "__main__":
    fork = Fork(Chain(name="large", created_ms=at(0))).add(1)
    save("chain.genesis", fork.chain.genesis)
    for count in range(100, 1_000_001, 100):
        texts = (f"order-{n} was paid by customer {n % 9973}" for n in range(count - 100, count))
        fork = fork.add(10 + count / 25_000, *map(event, texts))
        if count in (100_000, 1_000_000):
            save(f"{count}.extract", fork.add(61).file())
