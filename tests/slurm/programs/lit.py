"""PyTorch Lightning on two CPU devices, in a task that knows nothing of Slurm."""

import json
import socket
from pathlib import Path

import flyte
import pytorch_lightning as lightning
import torch

here = flyte.TaskEnvironment("here")
job = flyte.TaskEnvironment("job", resources=flyte.Resources(cpu=2, memory="3000Mi"))


class Model(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layer, self.samples = torch.nn.Linear(1, 1), []

    def training_step(self, batch: torch.Tensor) -> torch.Tensor:
        self.samples += batch.int().flatten().tolist()
        return self.layer(batch).sum()

    def on_train_end(self) -> None:
        Path(f"rank{self.global_rank}.json").write_text(json.dumps([self.trainer.world_size, sorted(self.samples)]))

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.SGD(self.parameters(), lr=0.01)


def fit() -> tuple[str, list[int], list[list[int]]]:
    """The host, and each rank's world size and samples."""
    lightning.seed_everything(0)
    quiet = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False}
    trainer = lightning.Trainer(accelerator="cpu", devices=2, strategy="ddp_spawn", max_epochs=1, **quiet)
    trainer.fit(Model(), torch.utils.data.DataLoader(torch.arange(8.0).reshape(8, 1), batch_size=2))
    ranks = [json.loads(path.read_text()) for path in sorted(Path().glob("rank*.json"))]
    return socket.gethostname(), [size for size, _ in ranks], [samples for _, samples in ranks]


@here.task
def on_one_machine() -> tuple[str, list[int], list[list[int]]]:
    return fit()


@job.task
def in_a_job() -> tuple[str, list[int], list[list[int]]]:
    return fit()
