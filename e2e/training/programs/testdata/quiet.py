"""Long phases of a sound job that print nothing. They pause often, as a program does that waits for its GPU or its storage."""
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import numpy

MINUTE, HOUR = 60, 3600


def repeat(seconds: float, pause: float) -> Iterator[None]:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        yield
        time.sleep(pause)


def evaluate(seconds: float) -> None:
    random = numpy.random.default_rng(0)
    weights = random.standard_normal((512, 512))
    for _ in repeat(seconds, pause=0.3):
        numpy.tanh(random.standard_normal((512, 512)) @ weights).mean()


def write_slowly(path: str, seconds: float) -> None:
    with open(path, "wb") as file:
        for _ in repeat(seconds, pause=5):
            file.write(os.urandom(256 << 10))


def compile_kernels(seconds: float) -> None:
    source = b"#include <math.h>\nvoid kernel(float *x, int n) { while (n--) x[n] = tanhf(x[n]); }"
    for _ in repeat(seconds, pause=1):
        subprocess.run(["cc", "-O3", "-x", "c", "-c", "-o", "kernel.o", "-"], input=source, check=True)


PHASES: dict[str, Callable[[], None]] = {
    "evaluate": lambda: evaluate(HOUR),
    "export": lambda: write_slowly("exported.bin", HOUR),
    "save": lambda: write_slowly("state.bin", 20 * MINUTE),
    "compile": lambda: compile_kernels(20 * MINUTE),
}

if __name__ == "__main__":
    PHASES[sys.argv[1]]()
