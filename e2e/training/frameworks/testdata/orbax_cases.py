"""Saves and resumes with Orbax. save(root) writes steps 2 and 4 and returns the state of step 4."""

import os

import jax
import numpy as np
import orbax.checkpoint as ocp
import tensorstore as ts
from orbax.checkpoint import v1

import worker

STEPS = (2, 4)


def train_state(step):
    """Has arrays that OCDBT stores inline and arrays that it stores in data files, one of them sharded."""
    random = np.random.default_rng(step)
    mesh = jax.sharding.Mesh(np.array(jax.devices()), ("data",))
    sharded = jax.sharding.NamedSharding(mesh, jax.sharding.PartitionSpec("data"))
    replicated = jax.sharding.NamedSharding(mesh, jax.sharding.PartitionSpec())
    return {
        "params": {
            "kernel": jax.device_put(random.normal(size=(64, 64)).astype("f4"), sharded),
            "bias": jax.device_put(np.zeros(8, "f4"), replicated),
        },
        "opt_state": [{"mu": random.normal(size=(32, 32))}, None],
        "step": step,
    }


class Manager:
    """CheckpointManager with a PyTree and a JSON item."""

    def __init__(self, **handler_options):
        self.handler_options = handler_options

    def open(self, root):
        handlers = {"state": ocp.PyTreeCheckpointHandler(**self.handler_options), "data": ocp.JsonCheckpointHandler()}
        return ocp.CheckpointManager(root, item_handlers=handlers)

    def save(self, root):
        with self.open(root) as manager:
            for step in STEPS:
                state, data = train_state(step), {"offset": step, "best": float("inf")}
                manager.save(step, args=ocp.args.Composite(state=ocp.args.PyTreeSave(state), data=ocp.args.JsonSave(data)))
        return state, data

    def resume(self, path):
        with self.open(os.path.dirname(path)) as manager:
            items = ocp.args.Composite(state=ocp.args.PyTreeRestore(), data=ocp.args.JsonRestore())
            restored = manager.restore(int(os.path.basename(path)), args=items)
        return restored.state, restored.data


class Mixed:
    """A manager with metrics, a step prefix and an item that is never saved, and a PyTree with unusual keys and leaves."""

    def __init__(self, **handler_options):
        self.handler_options = handler_options

    def open(self, root):
        options = ocp.CheckpointManagerOptions(step_prefix="step", best_fn=lambda metrics: metrics["loss"])
        handlers = {name: ocp.PyTreeCheckpointHandler(**self.handler_options) for name in ("state", "unused")}
        return ocp.CheckpointManager(root, options=options, item_handlers={**handlers, "unused_json": ocp.JsonCheckpointHandler()})

    def state(self, step):
        return {"layers": {7: np.arange(step)}, "a/b.c": np.ones(2), "name": f"run{step}", "empty": {}, "rate": 0.5}

    def save(self, root):
        with self.open(root) as manager:
            for step in STEPS:
                manager.save(step, args=ocp.args.Composite(state=ocp.args.PyTreeSave(self.state(step))), metrics={"loss": float("nan")})
        return self.state(step)

    def resume(self, path):
        with self.open(os.path.dirname(path)) as manager:
            return manager.restore(STEPS[-1], args=ocp.args.Composite(state=ocp.args.PyTreeRestore())).state


class Standard:
    """StandardCheckpointer, which writes the PyTree into the checkpoint's own directory."""

    def save(self, root):
        with ocp.StandardCheckpointer() as checkpointer:
            for step in STEPS:
                checkpointer.save(f"{root}/{step}", train_state(step))
        return train_state(step)

    def resume(self, path):
        with ocp.StandardCheckpointer() as checkpointer:
            return checkpointer.restore(path, train_state(0))


class V1:
    def save(self, root):
        for step in STEPS:
            v1.save_pytree(f"{root}/{step}", train_state(step))
        return train_state(step)

    def resume(self, path):
        return v1.load_pytree(path)


class V1Training:
    """The v1 API's training loop, with a PyTree and a JSON item."""

    def save(self, root):
        with v1.training.Checkpointer(root) as checkpointer:
            for step in STEPS:
                items = {"pytree": train_state(step), "data": {"offset": step}}
                checkpointer.save_checkpointables(step, dict(items), metrics={"loss": 1.0})
        return items

    def resume(self, path):
        with v1.training.Checkpointer(os.path.dirname(path)) as checkpointer:
            return checkpointer.load_checkpointables(STEPS[-1], {"pytree": None, "data": None})


class DeepTree:
    """An OCDBT database with interior nodes and many versions, as large models have. Orbax's own node size takes 100 MB to fill."""

    def open(self, path, **options):
        return ts.KvStore.open({"driver": "ocdbt", "base": f"file://{path}/", **options}).result()

    def save(self, root):
        Standard().save(root)
        path = f"{root}/{STEPS[-1]}/deep"
        store = self.open(path, config={"max_decoded_node_bytes": 200, "max_inline_value_bytes": 8, "version_tree_arity_log2": 1})
        for batch in range(3):
            with ts.Transaction(atomic=True) as transaction:
                for i in range(40):
                    store.with_transaction(transaction)[f"layer{batch}/{i}"] = b"x" * i
        return self.resume(os.path.dirname(path))

    def resume(self, path):
        store = self.open(f"{path}/deep")
        return Standard().resume(path), {key: store[key] for key in store.list().result()}


CASES = {
    "manager": Manager(),
    "zarr3": Manager(use_zarr3=True),
    "no-ocdbt": Manager(use_ocdbt=False),
    "no-ocdbt-zarr3": Manager(use_ocdbt=False, use_zarr3=True),
    "mixed": Mixed(),
    "mixed-no-ocdbt": Mixed(use_ocdbt=False),
    "standard": Standard(),
    "v1": V1(),
    "v1-training": V1Training(),
    "deep-tree": DeepTree(),
}

if __name__ == "__main__":
    jax.config.update("jax_num_cpu_devices", 2)
    worker.serve(
        f"orbax-checkpoint {ocp.__version__}, jax {jax.__version__}",
        lambda case, operation, path: worker.digest(getattr(CASES[case], operation)(path)),
    )
