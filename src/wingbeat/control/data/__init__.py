"""What a run reads and writes: inputs, code bundles, images, task specifications and logs."""
