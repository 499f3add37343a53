"""JAX on several hosts with Orbax's CheckpointManager, which resumes from its latest step and saves on SIGTERM."""
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor

import jax
import numpy
import orbax.checkpoint as ocp
import probe
from jax.sharding import Mesh, NamedSharding, PartitionSpec

STEPS = 80
Tree = dict[str, jax.Array]


def load_batch(step: int) -> numpy.ndarray:
    return numpy.random.default_rng(step).standard_normal((32, 64), numpy.float32)


# JAX has no data loader. The first call forks the workers, which must happen before JAX starts its threads.
workers = ProcessPoolExecutor(2, multiprocessing.get_context("fork"))
workers.submit(load_batch, 0).result()

jax.distributed.initialize(f"{os.environ['MASTER_ADDR']}:{os.environ['MASTER_PORT']}")
mesh = Mesh(jax.devices(), ["data"])


def distribute(array: numpy.ndarray, *axes: str) -> jax.Array:
    return jax.make_array_from_callback(array.shape, NamedSharding(mesh, PartitionSpec(*axes)), lambda index: array[index])


def compute_loss(params: Tree, features: jax.Array) -> jax.Array:
    logits = jax.nn.relu(features @ params["hidden"]) @ params["output"]
    labels = jax.nn.one_hot(features[:, :10].argmax(1), 10)
    return -(labels * jax.nn.log_softmax(logits)).sum(1).mean()


@jax.jit
def train_step(state: dict[str, Tree], features: jax.Array) -> tuple[dict[str, Tree], jax.Array]:
    loss, gradients = jax.value_and_grad(compute_loss)(state["params"], features)
    momentum = jax.tree.map(lambda m, g: 0.9 * m + g, state["opt_state"], gradients)
    params = jax.tree.map(lambda p, m: p - 0.01 * m, state["params"], momentum)
    return {"params": params, "opt_state": momentum}, loss


random = numpy.random.default_rng(0)
shapes = {"hidden": (64, 1024), "output": (1024, 10)}
params = {name: 0.05 * random.standard_normal(shape, numpy.float32) for name, shape in shapes.items()}
state = jax.tree.map(distribute, {"params": params, "opt_state": jax.tree.map(numpy.zeros_like, params)})

options = ocp.CheckpointManagerOptions(save_interval_steps=10)
with workers, ocp.CheckpointManager(os.path.abspath("out"), options=options) as manager:
    latest = manager.latest_step() or 0
    if latest:
        state = manager.restore(latest, args=ocp.args.StandardRestore(state))
    for step in range(latest + 1, STEPS + 1):
        state, loss = train_step(state, distribute(workers.submit(load_batch, step).result(), "data"))
        print(f"step {step}, loss: {float(loss):.4f}")
        factor = probe.after_step(step)
        state["params"] = {name: weights * factor for name, weights in state["params"].items()}
        manager.save(step, args=ocp.args.StandardSave(state))
        if manager.reached_preemption(step):
            manager.wait_until_finished()
            sys.exit()
probe.finish(state["params"].values())
