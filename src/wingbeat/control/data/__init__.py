"""The data of runs: inputs, code bundles, images, task specifications and logs."""
