"""Lightning, which saves after each epoch and resumes from "last". On SIGUSR1 it saves and requeues its job."""
import lightning
import probe
import task
import torch
from lightning.pytorch.callbacks import ModelCheckpoint


class Module(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.classifier = task.Classifier()

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters(), lr=1e-4)

    def training_step(self, batch: dict[str, torch.Tensor]) -> torch.Tensor:
        loss = self.classifier(**batch)["loss"]
        self.log("train_loss", loss)
        return loss


class Probe(lightning.Callback):
    def on_train_batch_end(self, trainer: lightning.Trainer, module: Module, *_: object) -> None:
        probe.after_torch_step(trainer.global_step, module.parameters())


lightning.seed_everything(1)
model = Module()
loader = torch.utils.data.DataLoader(task.make_dataset(), batch_size=task.BATCH_SIZE, num_workers=2)
checkpoints = ModelCheckpoint("out", save_last=True, save_top_k=-1)
# With max_steps, Lightning 2.6 adds a step to the epoch after which it resumes.
trainer = lightning.Trainer(max_epochs=task.STEPS // task.STEPS_PER_EPOCH, default_root_dir="out", callbacks=[checkpoints, Probe()])
trainer.fit(model, loader, ckpt_path="last")
probe.finish(model.state_dict().values())
