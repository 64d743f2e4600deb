"""Measures what batching saves in examples/model. Run it in a copy that has the weights."""

import itertools
import runpy
import statistics
import time

BATCH_SIZES = (1, 8, 32)
TURNS = 5


def main() -> None:
    encode = runpy.run_path("embedder.py")["encode"]
    for sentences in (1, 10):
        texts = [f"Order {number} has not arrived yet. " * sentences for number in range(32)]
        seconds: dict[int, list[float]] = {size: [] for size in BATCH_SIZES}
        for _, size in itertools.product(range(TURNS), BATCH_SIZES):
            started = time.process_time()
            for start in range(0, len(texts), size):
                encode(texts[start : start + size])
            seconds[size].append((time.process_time() - started) / len(texts))
        for size, times in seconds.items():
            milliseconds = 1000 * statistics.median(times)
            print(f"{len(texts[0].split())} words, batches of {size}: {milliseconds:.1f} ms a text")


if __name__ == "__main__":
    main()
