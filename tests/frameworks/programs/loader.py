import pathlib

import flyte
import torch

env = flyte.TaskEnvironment("loader")


class Numbers(torch.utils.data.Dataset):
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)

    def __len__(self):
        return 8

    def __getitem__(self, index):
        return torch.tensor(int((self.folder / str(index)).read_text()))


@env.task
def main(folder: str) -> int:
    return sum(int(batch.sum()) for batch in torch.utils.data.DataLoader(Numbers(folder), 2, num_workers=2))
