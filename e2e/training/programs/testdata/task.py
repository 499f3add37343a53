"""The model and the data of the PyTorch programs."""
import torch

BATCH_SIZE = 16
STEPS_PER_EPOCH = 10
STEPS = 80


class Classifier(torch.nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layers = torch.nn.Sequential(torch.nn.Linear(64, 1024), torch.nn.ReLU(), torch.nn.Linear(1024, 10))

    def forward(self, features: torch.Tensor, labels: torch.Tensor) -> dict[str, torch.Tensor]:
        return {"loss": torch.nn.functional.cross_entropy(self.layers(features), labels)}


def make_dataset(ranks: int = 1) -> torch.utils.data.Dataset:
    features = torch.randn(ranks * BATCH_SIZE * STEPS_PER_EPOCH, 64, generator=torch.Generator().manual_seed(0))
    return torch.utils.data.StackDataset(features=features, labels=features[:, :10].argmax(1))
