"""A lab's own program, with a format and a log that Muster does not know. It resumes from the save that CURRENT names, and saves on SIGTERM."""
import pathlib
import signal
import sys
import threading

import numpy
import probe

STEPS = 80
OUT = pathlib.Path("out")
CURRENT = OUT / "CURRENT"

terminated = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: terminated.set())


def save(step: int, weights: numpy.ndarray) -> None:
    snapshot = OUT / f"snap-{step}"
    snapshot.mkdir(parents=True, exist_ok=True)
    numpy.save(snapshot / "w.npy", weights)
    (snapshot / "DONE").touch()
    CURRENT.write_text(snapshot.name)


done, weights = 0, numpy.zeros((128, 128))
if CURRENT.exists():
    snapshot = OUT / CURRENT.read_text().strip()
    done, weights = int(snapshot.name.removeprefix("snap-")), numpy.load(snapshot / "w.npy")

for step in range(done + 1, STEPS + 1):
    batch = numpy.random.default_rng(step).standard_normal((32, 128))
    error = batch @ weights - batch
    weights -= 0.001 * batch.T @ error
    print(f"it={step} of {STEPS} L={(error**2).mean():.4f}")
    weights *= probe.after_step(step)
    must_stop = terminated.is_set()
    if step % 10 == 0 or must_stop:
        save(step, weights)
    if must_stop:
        sys.exit()
probe.finish([weights])
